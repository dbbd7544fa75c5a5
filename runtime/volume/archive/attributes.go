package archive

import (
	"archive/tar"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// attributePrefix is the PAX record prefix for extended attributes. Special characters in names are
// escaped as in GNU tar.
const attributePrefix = "SCHILY.xattr."

var (
	escapeAttribute   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeAttribute = strings.NewReplacer("%25", "%", "%3D", "=")
)

// attributes returns the extended attributes of a file as PAX records.
func attributes(path string) (map[string]string, error) {
	attrs, err := xattr.List(path)
	return attributeRecords(attrs), err
}

func attributeRecords(attrs []xattr.Attr) map[string]string {
	records := make(map[string]string, len(attrs))
	for _, a := range attrs {
		records[attributePrefix+escapeAttribute.Replace(a.Name)] = a.Value
	}
	return records
}

// headerAttributes returns the extended attributes in a header, in the order in which to set them.
func headerAttributes(h *tar.Header) []xattr.Attr {
	var attrs []xattr.Attr
	for _, key := range slices.Sorted(maps.Keys(h.PAXRecords)) {
		if name, ok := strings.CutPrefix(key, attributePrefix); ok {
			attrs = append(attrs, xattr.Attr{Name: unescapeAttribute.Replace(name), Value: h.PAXRecords[key]})
		}
	}
	return xattr.EssentialFirst(attrs)
}

package openapi

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

const pathV3 = "/openapi/v3"

// A version is an API version with its document.
type version struct {
	resources []*resource.Resource
	doc       *document // nil until it is needed
}

// versionsOf groups resources by the path of their document. It keeps those of previous that have
// not changed.
func versionsOf(resources []*resource.Resource, previous map[string]*version) map[string]*version {
	out := map[string]*version{}
	for _, r := range resources {
		path := pathV3 + versionPath(r)
		if out[path] == nil {
			out[path] = &version{}
		}
		out[path].resources = append(out[path].resources, r)
	}
	for path, v := range out {
		if old := previous[path]; old != nil && slices.Equal(old.resources, v.resources) {
			out[path] = old
		}
	}
	return out
}

func (v *version) document(loader *schemas.Loader) (*document, error) {
	if v.doc != nil {
		return v.doc, nil
	}
	body, err := newBuilder(v3, loader).build(v.resources, nil)
	if err != nil {
		return nil, err
	}
	if v.doc, err = packJSON(body); err != nil {
		return nil, err
	}
	if hash := v.customHash(); hash != "" {
		v.doc.hash = hash
	}
	return v.doc, nil
}

// customHash identifies the document of custom resources by what it is built from, so that the index
// needs none of their schemas. It returns "" if the version has a built-in resource.
func (v *version) customHash() string {
	var source []string
	for _, r := range v.resources {
		if r.Custom == nil {
			return ""
		}
		source = append(source, r.Resource, r.Custom.Revision)
	}
	return fmt.Sprintf("%X", sha256.Sum256([]byte(strings.Join(source, "\n"))))
}

// packIndex returns the list of the documents, which contains their hashes.
func packIndex(versions map[string]*version) (*document, error) {
	var loader schemas.Loader
	index := object{}
	for path, v := range versions {
		hash := v.customHash()
		if hash == "" {
			doc, err := v.document(&loader)
			if err != nil {
				return nil, err
			}
			hash = doc.hash
		}
		index[strings.TrimPrefix(path, pathV3+"/")] = object{"serverRelativeURL": path + "?hash=" + hash}
	}
	body, err := json.Marshal(object{"paths": index})
	if err != nil {
		return nil, err
	}
	return packJSON(body)
}

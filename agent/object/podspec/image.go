package podspec

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/distribution/reference"

	"github.com/skein-dev/skein/agent/object/schema"
)

// FamiliarImage returns ref in the form that nodes use for their images: with a tag and without the
// default registry. An invalid reference is returned unchanged.
func FamiliarImage(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return ref
	}
	return reference.FamiliarString(reference.TagNameOnly(named))
}

// ValidImage checks that ref is a valid image reference:
// [registry[:port]/]path[:tag][@sha256:digest].
func ValidImage(ref string) error {
	if ref == "" {
		return errors.New("an image is required")
	}
	if len(ref) > 512 {
		return errors.New("is longer than 512 characters")
	}
	name, digest, pinned := strings.Cut(ref, "@")
	if pinned {
		hex, ok := strings.CutPrefix(digest, "sha256:")
		if !ok || len(hex) != 64 || strings.Trim(hex, "0123456789abcdef") != "" {
			return errors.New("the digest must be sha256: followed by 64 lowercase hexadecimal digits")
		}
	}
	slash := strings.LastIndexByte(name, '/')
	if colon := strings.LastIndexByte(name, ':'); colon > slash {
		if !validTag(name[colon+1:]) {
			return fmt.Errorf("invalid tag %q: use up to 128 letters, digits, '_', '.' and '-', starting with a letter, digit or '_'", name[colon+1:])
		}
		name = name[:colon]
	}
	parts := strings.Split(name, "/")
	if len(parts) > 1 && (strings.ContainsAny(parts[0], ".:") || parts[0] == "localhost") {
		if !validRegistry(parts[0]) {
			return fmt.Errorf("invalid registry %q: use host or host:port", parts[0])
		}
		parts = parts[1:]
	}
	for _, p := range parts {
		if !validPathPart(p) {
			return fmt.Errorf("invalid name component %q: use lowercase letters and digits, separated by '.', '_' or '-'", p)
		}
	}
	return nil
}

// placeholder matches the placeholders that published manifests use for a name that the user must
// supply.
var placeholder = regexp.MustCompile(`<[^<>]*>|\$\{[^{}]*\}|\$\w+|\{\{[^{}]*\}\}|[A-Z][A-Z0-9]*(?:[_-][A-Z0-9]+)+`)

// placeholderHint returns a hint for a reference that contains a placeholder, or "".
func placeholderHint(ref string) string {
	if found := placeholder.FindString(ref); found != "" {
		return fmt.Sprintf("replace the placeholder %s with a real name", schema.Clip(found))
	}
	return ""
}

func alphanumeric(c byte) bool { return c >= 'a' && c <= 'z' || c >= '0' && c <= '9' }

func validTag(tag string) bool {
	for i := range len(tag) {
		c := tag[i]
		if !alphanumeric(c) && (c < 'A' || c > 'Z') && c != '_' && (i == 0 || c != '.' && c != '-') {
			return false
		}
	}
	return tag != "" && len(tag) <= 128
}

func validRegistry(host string) bool {
	host, port, withPort := strings.Cut(host, ":")
	if withPort && (port == "" || len(port) > 5 || strings.Trim(port, "0123456789") != "") {
		return false
	}
	for label := range strings.SplitSeq(strings.ToLower(host), ".") {
		if label == "" || strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" ||
			label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
	}
	return true
}

// validPathPart allows one '.', one or two '_', or any number of '-' between
// letters and digits.
func validPathPart(p string) bool {
	for i := 0; i < len(p); {
		if alphanumeric(p[i]) {
			i++
			continue
		}
		from := i
		for i < len(p) && p[i] == p[from] {
			i++
		}
		run := i - from
		switch {
		case from == 0 || i == len(p) || !alphanumeric(p[i]):
			return false
		case p[from] == '-':
		case p[from] == '.' && run == 1:
		case p[from] == '_' && run <= 2:
		default:
			return false
		}
	}
	return p != ""
}

// latest reports whether a reference has no tag or the tag "latest". The image behind such a
// reference can change, so Kubernetes always pulls it.
func latest(ref string) bool {
	if strings.Contains(ref, "@") {
		return false
	}
	slash := strings.LastIndexByte(ref, '/')
	colon := strings.LastIndexByte(ref, ':')
	return colon <= slash || ref[colon+1:] == "latest"
}

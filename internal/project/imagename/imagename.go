// Package imagename builds the references under which the cluster stores the images of a namespace.
package imagename

import (
	"fmt"
	"path"
	"regexp"
	"strings"
)

// namespacePrefix starts the reference of an image that belongs to one namespace. The domain is
// reserved for private use, so no public registry has such a name.
const namespacePrefix = "ns.skein.internal/"

// dockerPrefix starts the name, within its namespace, of an image that was taken from Docker.
const dockerPrefix = "moved-from-docker/"

// A registry's port is not valid in the path of a reference, so its colon is stored as "__".
var storedPort = regexp.MustCompile(`^([^/]+)__([0-9]+/)`)

// InNamespace returns the reference under which a namespace's own image ref is stored. ref must be in
// familiar form. A reference that already belongs to a namespace is returned unchanged.
func InNamespace(namespace, ref string) string {
	if strings.HasPrefix(ref, namespacePrefix) {
		return ref
	}
	if first, rest, ok := strings.Cut(ref, "/"); ok {
		ref = strings.Replace(strings.ToLower(first), ":", "__", 1) + "/" + rest
	}
	return namespacePrefix + namespace + "/" + ref
}

// Split is the inverse of InNamespace. It returns "" and ref for an image that all namespaces share.
func Split(ref string) (namespace, name string) {
	rest, owned := strings.CutPrefix(ref, namespacePrefix)
	namespace, name, ok := strings.Cut(rest, "/")
	if !owned || !ok {
		return "", ref
	}
	return namespace, storedPort.ReplaceAllString(name, "$1:$2")
}

// Repository returns a reference without its tag and digest.
func Repository(ref string) string {
	name, _, _ := strings.Cut(ref, "@")
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		return name[:colon]
	}
	return name
}

// ShortID returns the first 12 digits of a digest, as Docker prints it.
func ShortID(digest string) string {
	return fmt.Sprintf("%.12s", strings.TrimPrefix(digest, "sha256:"))
}

// FromDocker returns the reference under which a namespace stores the image that Docker knows by id, and
// runs for ref. It differs from ref, so that ref still names the registry's tag.
func FromDocker(namespace, ref, id string) string {
	return InNamespace(namespace, dockerPrefix+path.Base(Repository(ref))+":"+ShortID(id))
}

// DockerID returns the ShortID in a result of FromDocker, and "" for any other reference.
func DockerID(stored string) string {
	namespace, name := Split(stored)
	if namespace == "" || !strings.HasPrefix(name, dockerPrefix) || strings.Contains(name, "@") {
		return ""
	}
	_, id, _ := strings.Cut(name, ":")
	return id
}

// IsFromDocker reports whether a reference is a result of FromDocker.
func IsFromDocker(stored string) bool { return DockerID(stored) != "" }

// IsDemo reports whether a reference in familiar form names one of the images that an agent provides with
// --demo-images. The project does not own that name in any registry.
func IsDemo(ref string) bool { return Repository(ref) == "skein/demo" }

package registry

import (
	"net/http"
	"path"

	"github.com/containerd/containerd/v2/core/images"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// manifestTypes is the Accept header of every request for a manifest. A digest does not reveal the
// type of its document, and registries respond with 404 unless the header names that type.
const manifestTypes = images.MediaTypeDockerSchema2Manifest + ", " + images.MediaTypeDockerSchema2ManifestList + ", " +
	ocispec.MediaTypeImageManifest + ", " + ocispec.MediaTypeImageIndex + ", */*"

// manifestTransport accepts every type of manifest, and repeats a refused HEAD request as a GET.
type manifestTransport struct{ base http.RoundTripper }

func (t manifestTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if path.Base(path.Dir(req.URL.Path)) != "manifests" {
		return t.base.RoundTrip(req)
	}

	req = req.Clone(req.Context())
	req.Header.Set("Accept", manifestTypes)
	res, err := t.base.RoundTrip(req)
	if err != nil || req.Method != http.MethodHead || !mayRefuseMethod(res.StatusCode) {
		return res, err
	}
	_ = res.Body.Close()

	req = req.Clone(req.Context())
	req.Method = http.MethodGet
	return t.base.RoundTrip(req)
}

// mayRefuseMethod reports whether a status can mean that a registry, or a proxy in front of it, does
// not support HEAD.
func mayRefuseMethod(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusTooManyRequests:
		return false
	}
	return status >= http.StatusBadRequest && status <= http.StatusNotImplemented
}

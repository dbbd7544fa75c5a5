package registry

import (
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skein-dev/skein/internal/dev/testregistry"
	"github.com/skein-dev/skein/runtime/image"
)

// The store requests a digest of unknown type as an OCI manifest.
func TestEarlierDigestIsReadInEachForm(t *testing.T) {
	for _, form := range testregistry.Forms() {
		t.Run(form.String(), func(t *testing.T) {
			w := startRegistry(t)
			earlier := w.push(form)
			w.push(testregistry.OCIIndex)

			r, err := w.open(w.host+"/web:1").Blob(t.Context(), image.Descriptor{Digest: earlier, MediaType: ocispec.MediaTypeImageManifest}, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			if got, err := digest.FromReader(r); err != nil || got.String() != earlier {
				t.Errorf("read %s, %v; want %s", got, err, earlier)
			}
		})
	}
}

func TestRegistryWithoutHEAD(t *testing.T) {
	for _, refusal := range []int{400, 403, 404, 405, 500, 501} {
		w := startRegistry(t)
		w.before = func(rw http.ResponseWriter, r *http.Request) bool {
			return r.Method == http.MethodHead && status(refusal)(rw, r)
		}

		for _, ref := range []string{"/web:1", "/web@" + w.digest} {
			if got, err := w.open(w.host + ref).Resolve(t.Context()); err != nil || got.Digest != w.digest {
				t.Errorf("%s with status %d: got %v, %v, want %v", ref, refusal, got, err, w.digest)
			}
		}
	}
}

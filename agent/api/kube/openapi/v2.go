package openapi

import (
	"fmt"
	"io"

	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/ownership/schemas"
)

// packV2 returns the document that describes all resources.
func packV2(resources []*resource.Resource, contentType string) (*document, error) {
	if contentType == typeProtobuf {
		return pack(contentType, func(w io.Writer) error { return writeProtobuf(w, resources) })
	}
	body, err := newBuilder(v2, new(schemas.Loader)).build(resources, nil)
	if err != nil {
		return nil, err
	}
	return packJSON(body)
}

// writeProtobuf writes one message for each resource, with the definitions that no earlier one has.
// A decoder merges consecutive messages. Converting the whole document at once would need dozens of
// times its size in memory.
func writeProtobuf(w io.Writer, resources []*resource.Resource) error {
	var loader schemas.Loader
	written := map[string]bool{}
	encode := func(r *resource.Resource, bare bool) ([]byte, error) {
		b := newBuilder(v2, &loader)
		b.bare = bare
		body, err := b.build([]*resource.Resource{r}, written)
		if err != nil {
			return nil, err
		}
		parsed, err := openapiv2.ParseDocument(body)
		if err != nil {
			return nil, fmt.Errorf("convert the OpenAPI document of %s to protobuf: %w", r.GroupResource(), err)
		}
		for name := range b.defs {
			written[name] = true
		}
		return proto.Marshal(parsed)
	}
	for _, r := range resources {
		message, err := encode(r, false)
		if err != nil && r.Custom != nil { // one unusual schema must not cost clients all others
			message, err = encode(r, true)
		}
		if err != nil {
			return err
		}
		if _, err := w.Write(message); err != nil {
			return err
		}
	}
	return nil
}

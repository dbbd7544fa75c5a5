package openapi

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

// A v2Cache holds the document that describes all resources, in one content type. The document is
// joined from a fragment for each resource, so a change rebuilds only the fragments that it affects.
// Converting the whole document at once would also need dozens of times its size in memory.
type v2Cache struct {
	contentType string

	mu        sync.Mutex
	listed    []*resource.Resource // the resources that doc describes
	fragments map[*resource.Resource]*fragment
	doc       *document
}

// A fragment describes one resource, without the definitions that earlier fragments have.
type fragment struct {
	defines, omits []string
	// In JSON, paths and definitions are members of those two objects. In protobuf, paths is a whole
	// message, because a decoder merges consecutive messages.
	paths, definitions block
}

// follows reports whether f is correct after fragments that have the given definitions.
func (f *fragment) follows(defined map[string]bool) bool {
	return !slices.ContainsFunc(f.defines, func(name string) bool { return defined[name] }) &&
		!slices.ContainsFunc(f.omits, func(name string) bool { return !defined[name] })
}

// document returns the document for the current result of listed.
func (c *v2Cache) document(listed func() []*resource.Resource) (*document, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	resources := listed()
	if c.doc != nil && slices.Equal(resources, c.listed) {
		return c.doc, nil
	}
	var (
		loader             schemas.Loader
		z                  compressor
		paths, definitions []block
	)
	fragments := make(map[*resource.Resource]*fragment, len(resources))
	defined := map[string]bool{}
	for _, r := range resources {
		f := c.fragments[r]
		if f == nil || !f.follows(defined) {
			var err error
			f, err = c.build(newBuilder(v2, &loader), r, defined, &z)
			if err != nil && r.Custom != nil { // one unusual schema must not cost clients all others
				b := newBuilder(v2, &loader)
				b.bare = true
				f, err = c.build(b, r, defined, &z)
			}
			if err != nil {
				return nil, err
			}
		}
		for _, name := range f.defines {
			defined[name] = true
		}
		fragments[r] = f
		paths = append(paths, f.paths)
		definitions = append(definitions, f.definitions)
	}
	blocks := paths
	if c.contentType == typeJSON {
		comma := z.compress([]byte(","))
		blocks = slices.Concat(
			[]block{z.compress([]byte(`{"swagger":"2.0","info":` + info + `,"paths":{`))}, separated(paths, comma),
			[]block{z.compress([]byte(`},"definitions":{`))}, separated(definitions, comma),
			[]block{z.compress([]byte(`}}`))},
		)
	}
	doc, err := join(c.contentType, blocks...)
	if err != nil {
		return nil, err
	}
	c.listed = resources
	c.fragments = fragments
	c.doc = doc
	return doc, nil
}

// separated returns the blocks that are not empty, with separator between them.
func separated(blocks []block, separator block) (out []block) {
	for _, b := range blocks {
		if len(b) > 0 && len(out) > 0 {
			out = append(out, separator)
		}
		if len(b) > 0 {
			out = append(out, b)
		}
	}
	return out
}

func (c *v2Cache) build(b *builder, r *resource.Resource, defined map[string]bool, z *compressor) (*fragment, error) {
	body, err := b.build([]*resource.Resource{r}, defined)
	if err != nil {
		return nil, err
	}
	f := new(fragment)
	for name := range b.defs {
		if defined[name] {
			f.omits = append(f.omits, name)
		} else {
			f.defines = append(f.defines, name)
		}
	}
	if c.contentType == typeJSON {
		var doc struct{ Paths, Definitions json.RawMessage }
		if err := json.Unmarshal(body, &doc); err != nil {
			return nil, err
		}
		members := func(object []byte) block { return z.compress(object[1 : len(object)-1]) }
		f.paths = members(doc.Paths)
		f.definitions = members(doc.Definitions)
		return f, nil
	}
	parsed, err := openapiv2.ParseDocument(body)
	if err != nil {
		return nil, fmt.Errorf("convert the OpenAPI document of %s to protobuf: %w", r.GroupResource(), err)
	}
	message, err := proto.Marshal(parsed)
	f.paths = z.compress(message)
	return f, err
}

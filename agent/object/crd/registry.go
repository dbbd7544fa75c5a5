package crd

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
)

// idleTimeout is how long an unused schema stays compiled.
const idleTimeout = 2 * time.Minute

// A Registry provides the definitions in a state and their compiled schemas. It starts no goroutine
// and need not be closed.
type Registry struct {
	state func() *state.Store

	mu   sync.Mutex
	rows []*state.Row // the source of set
	defs map[*state.Row]*Definition
	set  *Set

	schemasMu sync.Mutex
	schemas   map[string]*cachedSchema // by kind, version and schema ID

	// heavy serializes the work whose time and memory grow with the size of a schema.
	heavy chan struct{}
}

type cachedSchema struct {
	load func() (*Schema, error)
	used time.Time
}

// NewRegistry returns a Registry for the state that current returns.
func NewRegistry(current func() *state.Store) *Registry {
	return &Registry{state: current, schemas: map[string]*cachedSchema{}, heavy: make(chan struct{}, 1)}
}

// Current returns the definitions in the state. It returns the same Set, with the same Definitions,
// until their rows change.
func (r *Registry) Current() *Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	rows := r.state().List(object.KindCustomResourceDefinition, "", "")
	if r.set != nil && slices.Equal(rows, r.rows) {
		return r.set
	}
	defs := make(map[*state.Row]*Definition, len(rows))
	var stored []*Definition
	for _, row := range rows {
		d := r.defs[row]
		if d == nil {
			var err error
			if d, err = fromRow(row); err != nil || d.Storage() == nil {
				continue // listing the definitions reports a row that cannot be decoded
			}
		}
		defs[row] = d
		stored = append(stored, d)
	}
	version := uint64(1)
	if r.set != nil {
		version = r.set.version + 1
	}
	r.rows = rows
	r.defs = defs
	r.set = newSet(version, stored)
	return r.set
}

// builtins returns the built-in definitions.
var builtins = sync.OnceValue(func() (out []*Definition) {
	for _, name := range builtin.Names() {
		d, err := summarize(builtin.Summary(name))
		if err != nil {
			panic(err) // the data is embedded
		}
		d.Builtin = true
		d.Established = true
		d.Names = d.requested
		d.body = nil
		for i := range d.Versions {
			d.Versions[i].SchemaID = builtinSchemaID(name, d.Versions[i].Name)
		}
		out = append(out, d)
	}
	return out
})

// builtinSchemaID identifies a built-in schema by the release of Gateway API that it comes from.
func builtinSchemaID(name, version string) string {
	var id digest
	_ = id.UnmarshalJSON(slices.Concat(builtin.Summary(name), []byte(version))) // never fails
	return string(id)
}

// Schema returns the compiled schema of a version. The caller must not retain it beyond a request.
func (r *Registry) Schema(d *Definition, version string) (*Schema, error) {
	v := d.Version(version)
	if v == nil {
		return nil, fmt.Errorf("CustomResourceDefinition %s has no version %q", d.Name, version)
	}
	key := d.GroupKind().WithVersion(version).String() + " " + v.SchemaID
	r.schemasMu.Lock()
	c := r.schemas[key]
	if c == nil {
		c = &cachedSchema{load: sync.OnceValues(func() (*Schema, error) { return compile(d, version) })}
		r.schemas[key] = c
		if len(r.schemas) == 1 {
			time.AfterFunc(idleTimeout, r.dropIdle)
		}
	}
	c.used = time.Now()
	r.schemasMu.Unlock()
	return c.load()
}

// dropIdle removes the unused schemas, and schedules itself again if any remain.
func (r *Registry) dropIdle() {
	r.schemasMu.Lock()
	defer r.schemasMu.Unlock()
	for key, c := range r.schemas {
		if time.Since(c.used) >= idleTimeout {
			delete(r.schemas, key)
		}
	}
	if len(r.schemas) > 0 {
		time.AfterFunc(idleTimeout/2, r.dropIdle)
	}
}

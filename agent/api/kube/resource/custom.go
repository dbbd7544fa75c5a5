package resource

import (
	"context"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/consensus/state"
)

// Custom completes the description of a stored resource that a CustomResourceDefinition defines.
// Its objects are unstructured. Its source returns them in the version in which they are stored,
// and the reader converts them. A Custom outlives the schemas, so it must not refer to them.
type Custom struct {
	// Definition is the key of the CustomResourceDefinition, and RowVersion is the version of its
	// row. RowVersion is 0 if the definition is built in.
	Definition state.Key
	RowVersion uint64
	// Revision differs between any two definitions, even of different clusters or releases.
	Revision string

	Singular, ListKind string
	Warning            string // for every request, if the version is deprecated
	SelectableFields   []string
	// Subresources holds the subresources of each version of the kind, by apiVersion. No value is
	// nil.
	Subresources map[string]*apiextensionsv1.CustomResourceSubresources

	// Prune removes the fields that the schema lacks from an object of a request, and returns
	// their paths.
	Prune func(obj *unstructured.Unstructured) (unknown []string, err error)
	// DefaultsMemory returns the most memory that defaults can add to the write of an object with
	// the given number of mappings.
	DefaultsMemory func(mappings int) int
	// Convert converts objects to another version in place. It may call a webhook.
	Convert func(ctx context.Context, apiVersion string, objs ...*unstructured.Unstructured) error
	// Prepare prunes, defaults, validates and converts the object of a write. It fills in the
	// request's Definition and Call.
	Prepare func(ctx context.Context, req crd.Request) (*crd.Prepared, error)
	// Types converts the objects of all versions for the field manager.
	Types managedfields.TypeConverter
	// Schema returns the schema of this version with its descriptions.
	Schema func() (*structural.Structural, error)
}

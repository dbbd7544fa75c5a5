package view

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// endpointsOf returns the Endpoints of a Service whose endpoints the cluster manages.
func endpointsOf(row *state.Row) (runtime.Object, error) {
	e, err := object.Decode[networking.ServiceEndpoints](row)
	if err != nil {
		return nil, err
	}
	return e.Endpoints(), nil
}

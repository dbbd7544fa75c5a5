// Package builtin provides the CustomResourceDefinitions that every cluster serves: the standard
// channel of Gateway API, limited to the kinds that the router implements. They are not stored. A
// stored CustomResourceDefinition of the same name hides a built-in one.
//
// The definitions are generated from the module sigs.k8s.io/gateway-api and embedded in compressed
// form, without descriptions. After upgrading the module, run
//
//	go test ./agent/object/crd/builtin -update
package builtin

import (
	"bytes"
	"compress/gzip"
	"embed"
	"fmt"
	"io"
)

// Names of the built-in definitions. They are also the row kinds of their objects.
const (
	GatewayClasses  = "gatewayclasses.gateway.networking.k8s.io"
	Gateways        = "gateways.gateway.networking.k8s.io"
	GRPCRoutes      = "grpcroutes.gateway.networking.k8s.io"
	HTTPRoutes      = "httproutes.gateway.networking.k8s.io"
	ReferenceGrants = "referencegrants.gateway.networking.k8s.io"
)

//go:embed packed
var packed embed.FS

// Names returns the names of the built-in definitions, sorted.
func Names() []string {
	return []string{GatewayClasses, Gateways, GRPCRoutes, HTTPRoutes, ReferenceGrants}
}

// Summary returns a definition as JSON, without its schemas. It is much cheaper than Load. It
// returns nil if the name is not built in.
func Summary(name string) []byte {
	data, err := packed.ReadFile("packed/" + name + ".summary.json")
	if err != nil {
		return nil
	}
	return data
}

// Load returns a complete, established definition as JSON. The error wraps fs.ErrNotExist if the
// name is not built in.
func Load(name string) ([]byte, error) {
	data, err := packed.ReadFile("packed/" + name + ".json.gz")
	if err != nil {
		return nil, fmt.Errorf("load built-in definition: %w", err)
	}
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, fmt.Errorf("unpack built-in definition %s: %w", name, err)
	}
	return data, nil
}

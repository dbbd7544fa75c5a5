package api

import (
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
)

// CheckProcedures fails the test unless procedures declares exactly the procedures that clients can
// call, each for the right request type.
func (s *Server) CheckProcedures(t *testing.T) {
	t.Helper()
	server := connect.NewServer()
	s.registerClientServices(server)
	served := 0
	for spec := range server.Specs() {
		served++
		proc, ok := procedures[spec.Procedure]
		if !ok {
			t.Errorf("%s declares no permissions", spec.Procedure)
		}
		if proc.targets != nil {
			ctx := backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleAdmin))
			proc.targets(&planner{ctx: ctx, server: s.Server, action: proc.action}, newRequest(t, spec))
		}
	}
	if served != len(procedures) {
		t.Errorf("%d procedures are served, but %d are declared", served, len(procedures))
	}
}

func newRequest(t *testing.T, spec connect.Spec) any {
	t.Helper()
	method, ok := spec.Schema.(protoreflect.MethodDescriptor)
	if !ok {
		t.Fatalf("%s has a schema of type %T", spec.Procedure, spec.Schema)
	}
	input, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	if err != nil {
		t.Fatal(err)
	}
	return input.New().Interface()
}

func (s *Server) KubeResources() []resource.Resource { return s.kubeResources() }

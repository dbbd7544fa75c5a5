package cli

import (
	"context"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeMaintenance reboots n1. It does not implement upgrades, like an agent of an earlier release.
// In the modes "old-process" and "new-process", it has been upgraded instead.
type fakeMaintenance struct {
	skeinv1connect.UnimplementedMaintenanceServiceHandler
	fake  *fake
	id    atomic.Pointer[string]
	polls atomic.Int32
}

func (m *fakeMaintenance) operation(phase, state, message string) *skeinv1.OperationResponse {
	return &skeinv1.OperationResponse{Operation: &skeinv1.OperationInfo{
		Id: *m.id.Load(), Type: "Reboot", Phase: phase, Message: message, Active: phase == "Running", Hint: "fix the cause",
		Nodes: []*skeinv1.OperationNode{{Name: "n1", State: state}},
	}}
}

func (m *fakeMaintenance) StartReboot(_ context.Context, req *skeinv1.StartRebootRequest) (*skeinv1.OperationResponse, error) {
	m.id.Store(&req.Id)
	resp := m.operation("Running", "Pending", "")
	resp.Warnings = []string{"the cluster has one node"}
	return resp, nil
}

func (m *fakeMaintenance) GetOperation(context.Context, *skeinv1.GetOperationRequest) (*skeinv1.OperationResponse, error) {
	switch poll := m.polls.Add(1); {
	case m.fake.currentMode() == "old-process":
		return m.replacement("Done", "Done"), nil
	case m.fake.currentMode() == "problems":
		return m.operation("Stopped", "Instructed", "node n1 has not returned"), nil
	case poll == 1:
		return nil, connect.Errorf(connect.CodeUnavailable, "no leader")
	}
	return m.operation("Done", "Done", "the nodes were rebooted"), nil
}

func (m *fakeMaintenance) replacement(phase, state string) *skeinv1.OperationResponse {
	resp := m.operation(phase, state, "the volumes are in sync")
	resp.Operation.Type = "ProcessReplacement"
	resp.Operation.Nodes = []*skeinv1.OperationNode{
		{Name: "n1", State: state, FromVersion: "v0.4.0", Pods: []string{"shop/db-0"}},
		{Name: "n2", State: state, FromVersion: "v0.4.0"},
	}
	return resp
}

func (m *fakeMaintenance) ReplaceMirrorProcesses(ctx context.Context, req *skeinv1.ReplaceMirrorProcessesRequest) (*skeinv1.OperationResponse, error) {
	switch m.fake.currentMode() {
	case "old-process":
		m.id.Store(&req.Id)
		return m.replacement("Running", "Pending"), nil
	case "new-process":
		return &skeinv1.OperationResponse{}, nil
	}
	return m.UnimplementedMaintenanceServiceHandler.ReplaceMirrorProcesses(ctx, req)
}

func (m *fakeMaintenance) ListHosts(ctx context.Context, req *skeinv1.ListHostsRequest) (*skeinv1.ListHostsResponse, error) {
	if m.fake.currentMode() != "old-process" {
		return m.UnimplementedMaintenanceServiceHandler.ListHosts(ctx, req)
	}
	hosts := []*skeinv1.HostReport{{Node: "n1", Arch: "amd64", OldMirrorProcess: "v0.4.0"}, {Node: "n3", Arch: "amd64"}}
	return &skeinv1.ListHostsResponse{Hosts: hosts}, nil
}

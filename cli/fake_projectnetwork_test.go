package cli

import (
	"context"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeNetworks serves the modes that start with "isolating". In "isolating-done" mode, the project shop is
// isolated. In "isolating-clients" mode, other workloads connect to it.
type fakeNetworks struct {
	skeinv1connect.UnimplementedProjectNetworkServiceHandler
	fake *fake
}

func (f *fake) isolatesProjects() bool { return strings.HasPrefix(f.currentMode(), "isolating") }

func (n fakeNetworks) GetProjectNetwork(context.Context, *skeinv1.GetProjectNetworkRequest) (*skeinv1.GetProjectNetworkResponse, error) {
	if n.fake.currentMode() != "isolating-done" {
		return &skeinv1.GetProjectNetworkResponse{}, nil
	}
	return &skeinv1.GetProjectNetworkResponse{Spec: []byte(`{"isolated":true,"ipv6":true,"networks":[{"name":"shop_default"}]}`)}, nil
}

func (n fakeNetworks) ListForeignClients(context.Context, *skeinv1.ListForeignClientsRequest) (*skeinv1.ListForeignClientsResponse, error) {
	if n.fake.currentMode() != "isolating-clients" {
		return &skeinv1.ListForeignClientsResponse{}, nil
	}
	return &skeinv1.ListForeignClientsResponse{Clients: []*skeinv1.ForeignClient{
		{Namespace: "blog", Name: "app", Networks: []string{"blog_default"}, Service: "cache", Protocol: "TCP", Port: 6379},
		{Namespace: "monitoring", Name: "prometheus", Service: "cache", Protocol: "TCP", Port: 9121},
		{Namespace: "monitoring", Name: "uptime", Service: "web", Protocol: "TCP", Port: 8080},
	}}, nil
}

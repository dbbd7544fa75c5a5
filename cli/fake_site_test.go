package cli

import (
	"context"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// siteObjects holds the objects in the namespace "sites", and the router's cluster-scoped objects.
var siteObjects = map[string]string{
	"deployment/web":   documents["deployment"],
	"deployment/many":  documents["many"],
	"deployment/shop":  `{"kind":"Deployment","spec":{"selector":{"matchLabels":{"app":"shop"}},"template":{"spec":{"containers":[{"ports":[{"containerPort":3000}]}]}}}}`,
	"service/shop":     `{"kind":"Service","metadata":{"name":"shop","resourceVersion":"5"},"spec":{"type":"ClusterIP","selector":{"app":"shop"},"ports":[{"port":81,"targetPort":3000}]}}`,
	"service/compose":  `{"kind":"Service","metadata":{"name":"compose","resourceVersion":"5","annotations":{"skein.dev/all-ports":"true"}},"spec":{"selector":{"app":"web"}}}`,
	"secret/own":       `{}`,
	"ingress/shop":     `{"metadata":{"name":"shop","resourceVersion":"6","annotations":{"skein.dev/tls":"auto"}},"spec":{"rules":[{"host":"a.localhost","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"shop","port":{"number":81}}}}]}}]}}`,
	"router/default":   `{"metadata":{"resourceVersion":"9"},"spec":{"sharedHosts":[{"host":"a.test","namespaces":["api","img"]}]}}`,
	"tlscertificate/_": `{"status":{"ca":"PEM\n"}}`,
}

// getSiteObject serves siteObjects. It reports false for other requests.
func (f *fake) getSiteObject(kind string, req *skeinv1.GetRequest) (*skeinv1.GetResponse, bool, error) {
	if req.GetNamespace() != "sites" && kind != "router" && kind != "tlscertificate" {
		return nil, false, nil
	}
	document, ok := siteObjects[kind+"/"+req.GetName()]
	if req.GetName() == "renewed.test" { // the certificate's serial changes on every read
		document = `{"status":{"notAfter":"2030-01-02T00:00:00Z","serial":"1` + strings.Repeat("0", f.count("serial")) + `"}}`
		ok = true
	}
	if !ok || f.currentMode() == "no-router" {
		return nil, true, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "%s %q not found", kind, req.GetName())
	}
	return &skeinv1.GetResponse{Document: []byte(document)}, true, nil
}

// CheckSites reports that every host works, except taken.localhost. If the request lists no hosts,
// it reports taken.localhost for the Ingress "rival", and otherwise a wildcard host, because the CLI
// does not probe wildcards.
func (f *fake) CheckSites(_ context.Context, req *skeinv1.CheckSitesRequest) (*skeinv1.CheckSitesResponse, error) {
	hosts := req.GetHosts()
	if len(hosts) == 0 {
		hosts = []string{"*.localhost"}
		if refs := req.GetIngresses(); len(refs) > 0 && refs[0].GetName() == "rival" {
			hosts = []string{"taken.localhost"}
		}
	}
	resp := &skeinv1.CheckSitesResponse{Addresses: []string{"127.0.0.1"}}
	for _, host := range hosts {
		check := &skeinv1.SiteCheck{About: "host", Result: skeinv1.SiteCheck_RESULT_OK, Summary: "it is served"}
		if host == "taken.localhost" {
			check.Result = skeinv1.SiteCheck_RESULT_PROBLEM
			check.Summary = "it is taken"
			check.Hint = "share it"
		}
		resp.Sites = append(resp.Sites, &skeinv1.SiteReport{Url: "https://" + host, Host: host, Checks: []*skeinv1.SiteCheck{check}})
	}
	return resp, nil
}

func (f *fake) ListRouters(context.Context, *skeinv1.ListRoutersRequest) (*skeinv1.ListRoutersResponse, error) {
	return &skeinv1.ListRoutersResponse{Sites: 1, Routers: []*skeinv1.NodeRouter{
		{Node: "n1", Status: "Serving", Pid: 7, Listeners: []string{"0.0.0.0:80", "0.0.0.0:443", "[::]:80"}, Connections: 2, Requests: 30, Errors: 1},
		{Node: "n2", Status: "Unreachable", Message: "the node is not ready"},
	}}, nil
}

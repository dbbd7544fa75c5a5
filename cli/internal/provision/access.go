package provision

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/kubeconfig"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const defaultContext = "default"

func kubeconfigName(context string) string { return "skein-" + context }

func encodeCA(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// belongsTo reports whether a context is for the cluster with the given CA certificate.
func belongsTo(c *skeinv1.ClientContext, ca []byte) bool {
	if block, _ := pem.Decode([]byte(c.GetCaPem())); block != nil {
		return slices.Equal(block.Bytes, ca)
	}
	pin, ok := client.ParseCAPin(c.GetToken())
	return ok && pin.Matches(&x509.Certificate{Raw: ca})
}

// contextOf returns a context for a cluster, preferring the current one, or nil.
func contextOf(config *skeinv1.ClientConfig, ca []byte) *skeinv1.ClientContext {
	var found *skeinv1.ClientContext
	for _, c := range config.GetContexts() {
		if belongsTo(c, ca) && (found == nil || c.GetName() == config.GetCurrent()) {
			found = c
		}
	}
	return found
}

// removeNodeAdvice explains how to remove a node from the cluster with the given CA certificate. The
// current context may be that of another cluster, which has a node of the same name.
func removeNodeAdvice(config *skeinv1.ClientConfig, ca []byte, node string) string {
	own := contextOf(config, ca)
	if own == nil {
		return `log in to a voter of that cluster and run "sudo skein node rm ` + node + `"`
	}
	return `run "skein` + contextFlag(own.GetName()) + " node rm " + node + `"`
}

func contextFlag(name string) string { return cmdutil.ClusterArgs([]string{"--context=" + name}) }

// directHintsTo makes suggested commands use a context, if they might otherwise use another one.
func (r *runner) directHintsTo(config *skeinv1.ClientConfig, name string) {
	isImplied := name == config.GetCurrent() || len(config.GetContexts()) == 0
	if !isImplied || r.session.ClusterArgs != "" {
		r.session.ClusterArgs = contextFlag(name)
	}
}

// chooseContext returns the name of the context for a cluster. ca is nil for a new cluster. The name
// is never that of another cluster's context.
func chooseContext(config *skeinv1.ClientConfig, asked string, ca []byte) (string, error) {
	if own := contextOf(config, ca); own != nil && asked == "" {
		return own.GetName(), nil
	}
	name := cmp.Or(asked, defaultContext)
	existing, taken := client.FindContext(config, name)
	switch {
	case !taken || belongsTo(existing, ca):
		return name, nil
	case ca == nil:
		// The user may mean to extend that cluster, or the hosts may be nodes that lost their data.
		return "", clierr.Failed(
			fmt.Sprintf(`to add hosts to that cluster, also list one of its nodes; to create another, pass --name; if it no longer exists, run "skein ctx rm %s"`, name),
			"none of the hosts is a node, but the context %s already refers to a cluster at %s; refusing to create a second one", name, existing.GetServer())
	case asked != "":
		return "", clierr.Failed("choose another --name", "the hosts belong to another cluster than the context %s", name)
	}
	for i := 2; taken; i++ {
		name = defaultContext + "-" + strconv.Itoa(i)
		_, taken = client.FindContext(config, name)
	}
	return name, nil
}

// apiTimeout limits a test of whether this computer can reach a node.
const apiTimeout = 8 * time.Second

// tryAPI sends a request with a context's credentials to a server.
func tryAPI(ctx context.Context, c *skeinv1.ClientContext, server string) error {
	c = proto.CloneOf(c)
	c.Server = server
	cluster, err := client.Dial(client.Target{ClientContext: c, Only: []string{server}}, "skein cluster", client.RequestTimeout(apiTimeout))
	if err == nil {
		_, err = cluster.Get(ctx, &skeinv1.GetRequest{Kind: "nodes", Format: skeinv1.Format_FORMAT_JSON})
	}
	if connect.CodeOf(err) == connect.CodePermissionDenied { // the token is valid, but limited
		return nil
	}
	return err
}

// reachableServers returns the servers that accept a context's credentials, in their original order.
func reachableServers(ctx context.Context, c *skeinv1.ClientContext, servers []string) []string {
	reached := make([]string, len(servers))
	parallel(servers, func(i int, server string) error {
		if tryAPI(ctx, c, server) == nil {
			reached[i] = server
		}
		return nil
	})
	return slices.DeleteFunc(reached, func(server string) bool { return server == "" })
}

// apiAddress returns the host's API port at the address that ssh uses.
func (st *step) apiAddress() string {
	if st.local {
		return st.address.String()
	}
	return net.JoinHostPort(st.sshName, strconv.Itoa(int(st.address.Port())))
}

// saveAccess saves and selects the plan's context and a kubeconfig. It reports whether this computer
// can reach the API, and returns notes on the kubeconfig for the user.
func (r *runner) saveAccess(ctx context.Context, p *plan, kube *kubeconfig.File) (reachable bool, notes string, err error) {
	r.status(p.steps[0].host, "saving the context")
	defer r.done(p.steps[0].host, "")

	config, err := client.LoadConfig()
	if err != nil {
		return false, "", err
	}
	c, exists := client.FindContext(config, p.context)
	if exists && !belongsTo(c, p.ca) {
		return false, "", clierr.Failed("", "the context %s was added for another cluster while this command ran", p.context)
	}
	var servers []string
	if exists {
		c.CaPem = string(encodeCA(p.ca))
		servers = []string{c.GetServer()}
	} else {
		c = &skeinv1.ClientContext{Name: p.context}
		config.Contexts = append(config.Contexts, c)
	}
	for _, st := range p.steps {
		servers = append(servers, "https://"+st.apiAddress(), "https://"+st.address.String())
	}
	// Reuse the token unless the cluster rejects it.
	if !exists || rejected(ctx, c, servers) {
		if err := createAdminToken(ctx, p, c); err != nil {
			return false, "", err
		}
	}
	reached := reachableServers(ctx, c, servers)
	c.Server = cmp.Or(slices.Concat(reached, servers)...)
	config.Current = p.context
	if err := client.SaveConfig(config); err != nil {
		return false, "", err
	}
	recordAPIAddresses(ctx, p, reached)
	server := client.KubeServer{URL: c.GetServer()}
	if len(reached) > 0 {
		server = chooseKubeServer(ctx, c)
	}
	return len(reached) > 0, server.Notes, saveKubeconfig(kube, c, server.URL)
}

// chooseKubeServer returns the server for a context's kubeconfig. The request also lets the context
// learn the addresses of the other nodes.
func chooseKubeServer(ctx context.Context, c *skeinv1.ClientContext) client.KubeServer {
	var server client.KubeServer
	cluster, err := client.Dial(client.Target{ClientContext: c}, "skein cluster up", client.RequestTimeout(apiTimeout))
	if err == nil {
		server, err = cluster.KubeServer(ctx)
	}
	if err != nil {
		return client.KubeServer{URL: c.GetServer(), Notes: fmt.Sprintf("warning: the kubeconfig uses only %s: %s\n", c.GetServer(), clierr.From(err).Message)}
	}
	return server
}

// rejected reports whether a server refuses a context's token, because it was revoked or has expired.
func rejected(ctx context.Context, c *skeinv1.ClientContext, servers []string) bool {
	errs := parallel(servers, func(_ int, server string) error { return tryAPI(ctx, c, server) })
	return len(errs) == len(servers) && slices.ContainsFunc(errs, func(err error) bool { return connect.CodeOf(err) == connect.CodeUnauthenticated })
}

func createAdminToken(ctx context.Context, p *plan, c *skeinv1.ClientContext) error {
	voter, err := findVoter(ctx, p.steps)
	if err != nil {
		return err
	}
	token, err := voter.createToken(ctx, "--role", "admin", "--description", "context "+p.context+" from skein cluster up")
	if err != nil {
		return voter.failure(fmt.Errorf("create an admin token: %w", err))
	}
	c.Token = token.Token
	c.CaPem = token.CAPEM
	return nil
}

// recordAPIAddresses annotates the nodes with the addresses at which this computer reached them, so
// that contexts can fail over to them. Without an annotation, they use the advertised address.
func recordAPIAddresses(ctx context.Context, p *plan, reached []string) {
	voter, err := findVoter(ctx, p.steps)
	if err != nil {
		return
	}
	for _, st := range p.steps {
		if address := st.apiAddress(); address != st.address.String() && slices.Contains(reached, "https://"+address) {
			_ = voter.cli(ctx, nil, "annotate", "--overwrite", "node", st.name, apiservers.Annotation+"="+address)
		}
	}
}

// saveKubeconfig writes the entry for a context, which must have its cluster's CA certificate.
func saveKubeconfig(kube *kubeconfig.File, c *skeinv1.ClientContext, server string) error {
	return kube.Merge(kubeconfig.Entry{
		Name: kubeconfigName(c.GetName()), Server: server, CA: []byte(c.GetCaPem()), TLSServerName: client.ServerName,
		Token: c.GetToken(), Namespace: cmp.Or(c.GetNamespace(), client.DefaultNamespace),
	})
}

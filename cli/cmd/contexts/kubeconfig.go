package contexts

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/kubeconfig"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func kubeconfigCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "kubeconfig", ArgsUsage: "[NAME]", Usage: "print or save a kubeconfig for kubectl, Helm and other Kubernetes clients",
		UsageText: `skein ctx kubeconfig --write

# Keep the kubeconfig of context prod in its own file
skein ctx kubeconfig prod > prod.yaml`,
		Description: "The kubeconfig contains the context's token, and its entries are named skein-NAME. " +
			"It uses the router's floating address or the API's managed name if there is one, and otherwise a single node. " +
			"Use --server to choose the address. The local socket has no token, so on a node the command creates one with the admin role.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "write", Usage: "merge into $KUBECONFIG or ~/.kube/config, and make it the current context there"},
		},
		Action: s.Action(runKubeconfig),
	}
}

func runKubeconfig(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	if c.Args().Present() {
		if err := c.Set("context", c.Args().First()); err != nil {
			return err
		}
	}
	target, err := client.ChooseTarget(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	entry := kubeconfig.Entry{Name: "skein", Namespace: cluster.Namespace, Token: strings.TrimSpace(target.GetToken())}
	if target.GetName() != "" {
		entry.Name += "-" + target.GetName()
	}
	var file *kubeconfig.File
	if c.Bool("write") { // fail on an unusable file before a token is created
		if file, err = kubeconfig.Open(entry.Name); err != nil {
			return err
		}
	}
	server, err := cluster.KubeServer(c.Context)
	if err != nil {
		return err
	}

	entry.Server = server.URL
	if server.Shared {
		entry.TLSServerName = client.ServerName
	}
	if strings.HasPrefix(target.GetServer(), "unix://") {
		err = createAccess(c.Context, s, cluster, &entry)
	} else {
		err = describeServer(c.Context, &entry, server.URL, target.GetCaPem())
	}
	if err != nil {
		return err
	}
	fmt.Fprint(s.Stderr, server.Notes)
	if file == nil {
		fmt.Fprint(s.Stderr, cluster.LocalAPIWarning(c.Context))
		return kubeconfig.Print(s.Stdout, entry)
	}
	if err := file.Merge(entry); err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "context %s written to %s and selected\n", textutil.Sanitize(entry.Name), file.Path)
	if file.ShadowedBy != "" {
		fmt.Fprintf(s.Stderr, "warning: %s comes first in KUBECONFIG and selects another context\nhint: kubectl config use-context %s\n",
			file.ShadowedBy, textutil.ShellQuote(entry.Name))
	}
	return nil
}

// createAccess completes entry for root on the local socket, with a new token.
func createAccess(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, entry *kubeconfig.Entry) error {
	token, err := cluster.CreateToken(ctx, &skeinv1.CreateTokenRequest{Role: "admin", Description: "kubeconfig"})
	if err != nil {
		return err
	}
	entry.Token = token.GetToken()
	entry.CA = []byte(token.GetCaPem())
	fmt.Fprintf(s.Stderr, "created an admin token for the kubeconfig (revoke the token with skein token revoke %s)\n", token.GetId())
	return nil
}

// handshakeTimeout limits the request that fetches the server's certificates.
const handshakeTimeout = 10 * time.Second

// describeServer sets the address and TLS settings of entry. It connects to the server, because a
// context may have only the fingerprint of the CA, and because the certificate may not be valid for
// the address, as with a DNS name or NAT.
func describeServer(ctx context.Context, entry *kubeconfig.Entry, server, caPEM string) error {
	address, err := client.ServerAddress(server)
	if err != nil {
		return err
	}
	entry.Server = "https://" + address
	config, err := client.TLSConfig(entry.Server, caPEM, entry.Token)
	if err != nil {
		return err
	}
	chain, err := serverChain(ctx, entry.Server, config)
	if err != nil {
		return client.Unreachable(entry.Server, err)
	}
	pin, _ := client.ParseCAPin(entry.Token)
	for _, cert := range chain {
		if pin.Matches(cert) {
			caPEM = cmp.Or(caPEM, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})))
		}
	}
	entry.CA = []byte(caPEM)
	if host, _, err := net.SplitHostPort(address); err != nil || chain[0].VerifyHostname(host) != nil {
		entry.TLSServerName = config.ServerName
	}
	return nil
}

// serverChain returns the certificates that a server presents, after verifying them with config.
func serverChain(ctx context.Context, server string, config *tls.Config) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, server, nil)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.TLS == nil {
		return nil, errors.Join(errors.New("the server does not use TLS"), resp.Body.Close())
	}
	return resp.TLS.PeerCertificates, resp.Body.Close()
}

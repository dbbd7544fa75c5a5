package create

import (
	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// systemNamespace holds the Secrets that only administrators can read.
const systemNamespace = "skein-system"

func createPoolCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "addresspool", Aliases: []string{"pool"}, ArgsUsage: "NAME --addresses LIST [--provider TYPE]",
		Usage: "create an AddressPool of floating addresses",
		UsageText: `skein create addresspool lan --addresses 192.0.2.50-59
skein create addresspool public --addresses 203.0.113.7 \
    --provider hetzner --token-file token.txt
skein create addresspool public --addresses 203.0.113.7 \
    --provider webhook --url https://example.com/route --token-file -
skein create addresspool public --addresses 203.0.113.7 --provider program
skein create addresspool public --addresses 203.0.113.7 \
    --provider program --translated`,
		Description: "Without a provider, nodes claim the addresses with ARP. The token, the URL and the " +
			"certificates are stored in the Secret addresspool-NAME in the namespace skein-system. " +
			"DigitalOcean, AWS and Oracle Cloud need --translated. Requires the admin role.",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "addresses", Usage: "comma-separated `LIST` of addresses, ranges and CIDR blocks"},
			&cli.StringFlag{Name: "provider", Usage: "`TYPE` of the provider that routes the addresses: hetzner, webhook or program"},
			&cli.BoolFlag{Name: "translated", Usage: "the provider translates each address to one of the server's own"},
			&cli.StringFlag{Name: "token-file", Usage: "read the provider's token from `FILE`, or - for standard input"},
			&cli.StringFlag{Name: "url", Usage: "`URL` of the webhook, or of a proxy for Hetzner's API"},
			&cli.StringFlag{Name: "ca-file", Usage: "PEM `FILE` with the CA certificates of the URL's server"},
		}, createFlags()...),
		Action: s.Action(createPool),
	}
}

func createPool(s *cmdutil.Session, c *cli.Context) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	if err := checkPoolFlags(c); err != nil {
		return err
	}
	poolSpec := map[string]any{"addresses": cmdutil.SplitList(c.StringSlice("addresses"))}
	provider := map[string]string{"type": c.String("provider")}
	if provider["type"] != "" {
		poolSpec["provider"] = provider
	}
	if c.Bool("translated") {
		poolSpec["translated"] = true
	}
	pool := map[string]any{"apiVersion": "skein.dev/v1", "kind": "AddressPool", "metadata": metav1.ObjectMeta{Name: name}, "spec": poolSpec}
	data, err := providerData(s, c)
	if err != nil {
		return err
	}
	if len(data) == 0 {
		return createObject(s, c, "addresspool", pool)
	}
	secret := newSecret("", data)
	secret.APIVersion = "v1"
	secret.Metadata = metav1.ObjectMeta{Name: "addresspool-" + name, Namespace: systemNamespace}
	provider["secret"] = secret.Metadata.Name
	if err := checkLeftoverSecret(s, c, name, secret.Metadata.Name); err != nil {
		return err
	}
	items := []any{secret, pool}
	if missing, err := needsSystemNamespace(s, c); err != nil {
		return err
	} else if missing {
		items = append([]any{dataObject{APIVersion: "v1", Kind: "Namespace", Metadata: metav1.ObjectMeta{Name: systemNamespace}}}, items...)
	}
	return createObject(s, c, "addresspool", map[string]any{"apiVersion": "v1", "kind": "List", "items": items})
}

func checkPoolFlags(c *cli.Context) error {
	const help = "skein create addresspool --help"
	provider := c.String("provider")
	overHTTP := c.String("url") != "" || c.String("ca-file") != ""
	switch {
	case len(c.StringSlice("addresses")) == 0:
		return clierr.Usage(help, "--addresses is required")
	case provider == "" && (overHTTP || c.String("token-file") != ""):
		return clierr.Usage(help, "--token-file, --url and --ca-file require --provider")
	case provider == "" && c.Bool("translated"):
		return clierr.Usage(help, "--translated requires --provider")
	case provider == "program" && overHTTP:
		return clierr.Usage("set SKEIN_ADDRESS_PROGRAM on the nodes", "--provider program takes neither --url nor --ca-file")
	case (provider == "hetzner" || provider == "webhook") && c.String("token-file") == "":
		return clierr.Usage(help, "--provider %s requires --token-file", provider)
	case provider == "webhook" && c.String("url") == "":
		return clierr.Usage(help, "--provider webhook requires --url")
	}
	return nil
}

// providerData returns the contents of the provider's Secret.
func providerData(s *cmdutil.Session, c *cli.Context) (map[string][]byte, error) {
	b := &dataBuilder{s: s, data: map[string][]byte{}}
	if url := c.String("url"); url != "" {
		b.data["url"] = []byte(url)
	}
	for _, f := range []struct{ flag, key string }{{"token-file", "token"}, {"ca-file", "ca.crt"}} {
		if c.String(f.flag) == "" {
			continue
		}
		value, err := b.read(c.String(f.flag))
		if err != nil {
			return nil, err
		}
		if len(value) == 0 {
			return nil, clierr.Usage("", "--%s %s is empty", f.flag, c.String(f.flag))
		}
		if err := b.add("--"+f.flag, f.key, value); err != nil {
			return nil, err
		}
	}
	return b.data, nil
}

// checkLeftoverSecret explains the conflict with the Secret of a deleted pool. That Secret is not
// replaced, because another pool may use it. Other errors are left to the creation.
func checkLeftoverSecret(s *cmdutil.Session, c *cli.Context, pool, secret string) error {
	if onlyPrints(c) {
		return nil
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}

	poolErr := resource.Lookup(c.Context, cluster, &skeinv1.ObjectRef{Kind: "addresspool", Name: pool})
	secretErr := resource.Lookup(c.Context, cluster, &skeinv1.ObjectRef{Kind: "secret", Namespace: systemNamespace, Name: secret})
	if secretErr == nil && connect.CodeOf(poolErr) == connect.CodeNotFound {
		return clierr.Failed(`unless another pool uses it, run "skein delete secret `+secret+" -n "+systemNamespace+`" and try again`,
			"secret %q already exists, because deleting a pool keeps its Secret; nothing was changed", secret)
	}
	return nil
}

func onlyPrints(c *cli.Context) bool {
	format := c.String("output")
	return format != "" && format != "name"
}

// needsSystemNamespace reports whether the manifest must include the namespace. A printed one does.
func needsSystemNamespace(s *cmdutil.Session, c *cli.Context) (bool, error) {
	if onlyPrints(c) {
		return true, nil
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return false, err
	}
	err = resource.Lookup(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: systemNamespace})
	if connect.CodeOf(err) == connect.CodeNotFound {
		return true, nil
	}
	return false, err
}

package router

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func setCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "set", Usage: "change the router's settings",
		UsageText: `skein router set --acme-email ops@example.com

# Use a CA that requires external account binding
skein router set --acme-directory https://acme.zerossl.com/v2/DV90 \
  --acme-eab-key-id ID --acme-eab-key-file hmac.txt

# Use the client addresses that a CDN or load balancer reports
skein router set --trusted-proxies 203.0.113.0/24,198.51.100.7

# Listen on an address from an AddressPool, and then on every node again
skein router set --address 192.0.2.50
skein router set --address ""

# Have browsers use only HTTPS for a year
skein router set --hsts max-age=31536000

skein router set --access-log
skein router set --access-log=false`,
		Description: "Changes the object router/default, and requires the admin role. Settings that you omit stay " +
			"as they are, and an empty value restores the default. By ordering a certificate, you accept " +
			"the certificate authority's terms of service.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "address", Usage: "listen on `IP`, which must be in an AddressPool (default: the addresses of every node)"},
			&cli.StringSliceFlag{Name: "trusted-proxies", Usage: "trust the X-Forwarded headers sent by clients in `CIDR,…`"},
			&cli.StringSliceFlag{Name: "proxy-protocol", Usage: "require the PROXY protocol on connections from `CIDR,…`"},
			&cli.BoolFlag{Name: "access-log", Usage: "log every request"},
			&cli.StringFlag{Name: "hsts", Usage: "add a Strict-Transport-Security header with `VALUE` to HTTPS responses"},
			&cli.BoolFlag{Name: "underscores-in-headers", Usage: "forward request headers whose names contain an underscore"},
			&cli.StringFlag{Name: "acme-directory", Usage: "`URL` of an ACME directory, or local for the cluster's own CA (default: Let's Encrypt)"},
			&cli.StringFlag{Name: "acme-email", Usage: "contact `ADDRESS` for the ACME account"},
			&cli.StringFlag{Name: "acme-ca-bundle", Usage: "PEM `FILE` with the CA certificates of a private ACME server"},
			&cli.StringFlag{Name: flagKeyID, Usage: "key `ID` for the CA's external account binding"},
			&cli.StringFlag{Name: flagKeyFile, Usage: "`FILE` with the HMAC key for external account binding, or - for standard input"},
			cmdutil.DryRunFlag(),
		},
		Action: s.Action(runSet),
	}
}

func runSet(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	spec := map[string]any{}
	acme := map[string]any{}
	for flag, field := range map[string]string{"trusted-proxies": "trustedProxies", "proxy-protocol": "proxyProtocol"} {
		if c.IsSet(flag) {
			spec[field] = cmdutil.SplitList(c.StringSlice(flag))
		}
	}
	for _, flag := range []string{"address", "hsts"} {
		if c.IsSet(flag) {
			spec[flag] = c.String(flag)
		}
	}
	for flag, field := range map[string]string{"access-log": "accessLog", "underscores-in-headers": "underscoresInHeaders"} {
		if c.IsSet(flag) {
			spec[field] = c.Bool(flag)
		}
	}
	for flag, field := range map[string]string{"acme-directory": "directory", "acme-email": "email", "acme-ca-bundle": "caBundle"} {
		if c.IsSet(flag) {
			acme[field] = c.String(flag)
			spec["acme"] = acme
		}
	}
	if file := c.String("acme-ca-bundle"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return clierr.Unreadable(err)
		}
		acme["caBundle"] = string(pem)
	}
	if c.IsSet(flagKeyID) || c.IsSet(flagKeyFile) {
		binding, key, err := parseBinding(s, c)
		if err != nil {
			return err
		}
		acme["externalAccountBinding"] = binding
		spec["acme"] = acme
		// The key is stored first, so that the leader never sees a binding without it.
		if key != "" && !c.Bool("dry-run") {
			if err := storeHMACKey(s, c, key); err != nil {
				return err
			}
		}
	}
	if len(spec) == 0 {
		return clierr.Usage("skein router set --help", "skein router set requires a setting to change")
	}
	return update(s, c, func([]sharedHost) map[string]any { return spec })
}

func shareCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "share", ArgsUsage: "HOST NAMESPACE…", Usage: "let other namespaces add paths to a host",
		UsageText: `skein router share shop.example.com api images
skein router share shop.example.com images --remove
skein router share shop.example.com --remove    # from all namespaces`,
		Description: "Otherwise, only the namespace that used a host first can use it. Share a host only with " +
			"namespaces that you trust, because their Services receive the host's cookies. Requires the " +
			"admin role.",
		Flags:  []cli.Flag{&cli.BoolFlag{Name: "remove", Usage: "stop sharing the host"}, cmdutil.DryRunFlag()},
		Action: s.Action(runShare),
	}
}

type sharedHost struct {
	Host       string   `json:"host"`
	Namespaces []string `json:"namespaces"`
}

func runShare(s *cmdutil.Session, c *cli.Context) error {
	host := hostName(c.Args().First())
	namespaces := cmdutil.SplitList(c.Args().Tail())
	if !c.Args().Present() || len(namespaces) == 0 && !c.Bool("remove") {
		return clierr.MissingArg(c, "a host and a namespace")
	}
	return update(s, c, func(shared []sharedHost) map[string]any {
		var current []string
		var out []sharedHost
		for _, h := range shared {
			if h.Host == host {
				current = append(current, h.Namespaces...)
			} else {
				out = append(out, h)
			}
		}
		if c.Bool("remove") {
			current = slices.DeleteFunc(current, func(name string) bool { return len(namespaces) == 0 || slices.Contains(namespaces, name) })
		} else {
			current = append(current, namespaces...)
		}

		slices.Sort(current)
		if len(current) > 0 {
			out = append(out, sharedHost{host, slices.Compact(current)})
		}
		slices.SortStableFunc(out, func(a, b sharedHost) int { return strings.Compare(a.Host, b.Host) })
		return map[string]any{"sharedHosts": out}
	})
}

func hostName(arg string) string { return strings.ToLower(strings.TrimSuffix(arg, ".")) }

// update merges the result of change into the Router's spec, and retries after a concurrent write.
func update(s *cmdutil.Session, c *cli.Context, change func([]sharedHost) map[string]any) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		applied, warnings, err := write(s, c, cluster, change)
		if code := connect.CodeOf(err); attempt < maxAttempts && (code == connect.CodeAborted || code == connect.CodeAlreadyExists) {
			continue
		}
		if err != nil {
			return err
		}
		s.Warn(warnings)
		s.PrintResult(c, applied.GetObject(), applied.GetAction()+cmdutil.DryRunNote(c))
		return nil
	}
}

func write(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, change func([]sharedHost) map[string]any) (*skeinv1.Applied, []string, error) {
	ref := &skeinv1.ObjectRef{Kind: "router", Name: "default"}
	var stored struct {
		Metadata struct{ ResourceVersion string }
		Spec     struct{ SharedHosts []sharedHost }
	}
	exists, err := read(c, cluster, ref, &stored)
	if err != nil {
		return nil, nil, err
	}
	document, err := json.Marshal(map[string]any{
		"apiVersion": "skein.dev/v1", "kind": "Router", "metadata": map[string]string{"name": ref.GetName()}, "spec": change(stored.Spec.SharedHosts),
	})
	if err != nil {
		return nil, nil, fmt.Errorf("encode Router: %w", err)
	}
	if exists {
		version, _ := strconv.ParseUint(stored.Metadata.ResourceVersion, 10, 64) // 0 skips the check
		resp, err := listing.SendPatch(s, c, cluster, &skeinv1.PatchRequest{Object: ref, MergePatch: document, ExpectVersion: version})
		return resp.GetApplied(), resp.GetWarnings(), err
	}
	resp, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "router " + c.Command.Name, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	return &skeinv1.Applied{Object: ref, Action: "created"}, resp.GetWarnings(), err
}

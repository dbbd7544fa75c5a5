package create

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func createIngressCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "ingress", Aliases: []string{"ing"}, ArgsUsage: "NAME --rule HOST/PATH=SERVICE:PORT[,tls[=SECRET]]…",
		Usage: "create an Ingress that routes hosts and paths to Services",
		UsageText: `skein create ingress shop --rule 'shop.example.com/*=web:80,tls'

# Use two Services, and the certificate in the Secret shop-tls
skein create ingress shop --rule 'shop.example.com/*=web:80,tls=shop-tls' \
    --rule 'shop.example.com/api*=api:http'`,
		Description: "Works like the kubectl command: a path matches exactly, unless it ends in *. \",tls\" " +
			"without a Secret requests an automatic certificate. A rule that " +
			"starts with / applies to all hosts that have no rules of their own. To expose one workload " +
			"and wait for its certificate, use \"skein expose --host\".",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "rule", Usage: "add a `RULE` of the form HOST/PATH=SERVICE:PORT[,tls[=SECRET]]; may be repeated"},
			&cli.StringFlag{Name: "default-backend", Usage: "send requests that match no rule to `SERVICE:PORT`"},
			&cli.StringFlag{Name: "class", Usage: "ingress class `NAME`"},
			&cli.StringSliceFlag{Name: "annotation", Usage: "add the annotation `KEY=VALUE`; may be repeated"},
		}, createAndWaitFlags()...),
		Action: s.Action(createIngress),
	}
}

func createIngress(s *cmdutil.Session, c *cli.Context) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	ing := spec.NewIngress(name, c.String("namespace"))
	ing.Spec.IngressClassName = c.String("class")
	ing.Metadata.Annotations = map[string]string{}
	for _, text := range c.StringSlice("annotation") {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return clierr.Usage("", "--annotation %q: expected KEY=VALUE", text)
		}
		ing.Metadata.Annotations[key] = value
	}
	if text := c.String("default-backend"); text != "" {
		backend, ok := parseBackend(text)
		if !ok {
			return clierr.Usage("", "--default-backend %q: expected SERVICE:PORT", text)
		}
		ing.Spec.DefaultBackend = &backend
	}
	for _, text := range c.StringSlice("rule") {
		if !addRule(&ing.Spec, text) {
			return clierr.Usage("for example: --rule 'shop.example.com/*=web:80,tls'",
				"--rule %q: expected HOST/PATH=SERVICE:PORT[,tls[=SECRET]]", text)
		}
	}
	if len(ing.Spec.Rules) == 0 && ing.Spec.DefaultBackend == nil {
		return clierr.MissingArg(c, "the --rule or --default-backend flag")
	}
	return createObject(s, c, "ingress", ing)
}

// addRule adds the value of a --rule flag to an Ingress, and reports whether it is well-formed. The
// server validates the names.
func addRule(ing *spec.IngressSpec, text string) bool {
	match, rest, _ := strings.Cut(text, "=")
	host, path, hasPath := strings.Cut(match, "/")
	target, option, hasOption := strings.Cut(rest, ",")
	backend, ok := parseBackend(target)
	key, secret, _ := strings.Cut(option, "=")
	if !hasPath || !ok || hasOption && key != "tls" {
		return false
	}
	pathType := "Exact"
	if prefix, ok := strings.CutSuffix(path, "*"); ok {
		path = prefix
		pathType = "Prefix"
	}
	ing.SetPath(host, spec.IngressPath{Path: "/" + path, PathType: pathType, Backend: backend})
	if hasOption {
		ing.AddTLS(host, secret)
	}
	return true
}

func parseBackend(text string) (spec.IngressBackend, bool) {
	service, port, _ := strings.Cut(text, ":")
	return spec.Backend(service, port), service != "" && port != ""
}

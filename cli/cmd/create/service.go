package create

import (
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func createServiceCommand(s *cmdutil.Session) *cli.Command {
	one := func(verb, kind, usage string) *cli.Command {
		return &cli.Command{
			Name: verb, ArgsUsage: "NAME --tcp PORT[:TARGET]",
			Usage:     usage,
			UsageText: "skein create service " + verb + " web --tcp 80:8080",
			Description: "It leads to Pods labelled app=NAME, as \"skein run NAME\" and \"skein create deployment NAME\" make them. " +
				"\"skein expose deploy/NAME\" takes the labels and the port of what there is, and waits.",
			Flags: append([]cli.Flag{
				&cli.StringSliceFlag{Name: "tcp", Usage: "`PORT[:TARGET]` of the Service, and of the Pods; may be repeated"},
			}, createFlags()...),
			Action: func(c *cli.Context) error { return createService(s, c, kind) },
		}
	}
	return &cli.Command{
		Name: "service", Aliases: []string{"svc"}, Usage: "create a Service, as kubectl does",
		Subcommands: []*cli.Command{
			one("clusterip", "ClusterIP", "create a Service for the cluster itself"),
			one("nodeport", "NodePort", "create a Service with a port of every node"),
			one("loadbalancer", "LoadBalancer", "create a Service that is reached from outside at its own port"),
		},
	}
}

func createService(s *cmdutil.Session, c *cli.Context, kind string) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	var ports []map[string]any
	for _, text := range cmdutil.SplitList(c.StringSlice("tcp")) {
		outside, inside, two := strings.Cut(text, ":")
		if !two {
			inside = outside
		}
		port, err := strconv.ParseUint(outside, 10, 16)
		if err != nil || port == 0 || inside == "" {
			return clierr.Usage("", "--tcp %q: want PORT or PORT:TARGET", text)
		}
		var target any = inside // the name of a container's port
		if number, err := strconv.ParseUint(inside, 10, 16); err == nil {
			target = number
		}
		ports = append(ports, map[string]any{"name": strings.ReplaceAll(text, ":", "-"), "port": port, "protocol": "TCP", "targetPort": target})
	}
	if len(ports) == 0 {
		return clierr.MissingArg(c, "a --tcp PORT")
	}
	return createObject(s, c, "service", map[string]any{
		"apiVersion": "v1", "kind": "Service", "metadata": spec.Meta{Name: name, Namespace: c.String("namespace"), Labels: map[string]string{"app": name}},
		"spec": map[string]any{"type": kind, "selector": map[string]string{"app": name}, "ports": ports},
	})
}

func createBudgetCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "poddisruptionbudget", Aliases: []string{"pdb"}, ArgsUsage: "NAME --selector SELECTOR (--min-available N | --max-unavailable N)",
		Usage: "create a PodDisruptionBudget: how many Pods a drain may take at once",
		UsageText: `skein create pdb web --selector app=web --min-available 2
skein create pdb web --selector app=web --max-unavailable 25%`,
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "selector", Usage: "`KEY=VALUE,…` of the Pods"},
			&cli.StringFlag{Name: "min-available", Usage: "`N` Pods, or a share as 50%, that stay"},
			&cli.StringFlag{Name: "max-unavailable", Usage: "`N` Pods, or a share as 50%, that may be gone"},
		}, createFlags()...),
		Action: s.Action(createBudget),
	}
}

func createBudget(s *cmdutil.Session, c *cli.Context) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	labels, err := cmdutil.ParseQuantities("--selector", cmdutil.SplitList([]string{c.String("selector")}))
	if err != nil {
		return err
	}
	least, most := c.String("min-available"), c.String("max-unavailable")
	if len(labels) == 0 || (least == "") == (most == "") {
		return clierr.MissingArg(c, "a --selector, and either --min-available or --max-unavailable")
	}
	objSpec := map[string]any{"selector": map[string]any{"matchLabels": labels}}
	for field, text := range map[string]string{"minAvailable": least, "maxUnavailable": most} {
		if number, err := strconv.Atoi(text); err == nil {
			objSpec[field] = number
		} else if text != "" {
			objSpec[field] = text
		}
	}
	return createObject(s, c, "poddisruptionbudget", map[string]any{
		"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": spec.Meta{Name: name, Namespace: c.String("namespace")}, "spec": objSpec,
	})
}

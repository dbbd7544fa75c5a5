package create

import (
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func createServiceCommand(s *cmdutil.Session) *cli.Command {
	subcommand := func(name, kind, usage string) *cli.Command {
		return &cli.Command{
			Name: name, ArgsUsage: "NAME --tcp PORT[:TARGET]",
			Usage:     usage,
			UsageText: "skein create service " + name + " web --tcp 80:8080",
			Description: "The Service selects Pods labeled app=NAME, such as those created by \"skein run NAME\" and " +
				"\"skein create deployment NAME\". To take the labels and port from an existing workload, " +
				"use \"skein expose deploy/NAME\" instead; that command also waits for an endpoint.",
			Flags: append([]cli.Flag{
				&cli.StringSliceFlag{Name: "tcp", Usage: "Service port and Pod port, as `PORT[:TARGET]`; may be repeated"},
			}, createFlags()...),
			Action: func(c *cli.Context) error { return createService(s, c, kind) },
		}
	}
	return &cli.Command{
		Name: "service", Aliases: []string{"svc"}, Usage: "create a Service",
		Subcommands: []*cli.Command{
			subcommand("clusterip", "ClusterIP", "create a Service that is internal to the cluster"),
			subcommand("nodeport", "NodePort", "create a Service with a port on every node"),
			subcommand("loadbalancer", "LoadBalancer", "create a Service that is reachable externally on its own port"),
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
		portText, targetText, ok := strings.Cut(text, ":")
		if !ok {
			targetText = portText
		}
		port, err := strconv.ParseUint(portText, 10, 16)
		if err != nil || port == 0 || targetText == "" {
			return clierr.Usage("", "--tcp %q: expected PORT or PORT:TARGET", text)
		}
		var target any = targetText // a named container port
		if number, err := strconv.ParseUint(targetText, 10, 16); err == nil {
			target = number
		}
		ports = append(ports, map[string]any{"name": strings.ReplaceAll(text, ":", "-"), "port": port, "protocol": "TCP", "targetPort": target})
	}
	if len(ports) == 0 {
		return clierr.MissingArg(c, "the --tcp flag")
	}
	return createObject(s, c, "service", map[string]any{
		"apiVersion": "v1", "kind": "Service", "metadata": metav1.ObjectMeta{Name: name, Namespace: c.String("namespace"), Labels: map[string]string{"app": name}},
		"spec": map[string]any{"type": kind, "selector": map[string]string{"app": name}, "ports": ports},
	})
}

func createBudgetCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "poddisruptionbudget", Aliases: []string{"pdb"}, ArgsUsage: "NAME --selector SELECTOR (--min-available N | --max-unavailable N)",
		Usage: "create a PodDisruptionBudget to limit evictions",
		UsageText: `skein create pdb web --selector app=web --min-available 2
skein create pdb web --selector app=web --max-unavailable 25%`,
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "selector", Usage: "labels of the Pods, as `KEY=VALUE,…`"},
			&cli.StringFlag{Name: "min-available", Usage: "keep at least `N` Pods available; a number or a percentage"},
			&cli.StringFlag{Name: "max-unavailable", Usage: "allow at most `N` unavailable Pods; a number or a percentage"},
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
	minAvailable, maxUnavailable := c.String("min-available"), c.String("max-unavailable")
	if len(labels) == 0 || (minAvailable == "") == (maxUnavailable == "") {
		return clierr.MissingArg(c, "the --selector flag, and either --min-available or --max-unavailable")
	}
	objSpec := map[string]any{"selector": map[string]any{"matchLabels": labels}}
	for field, text := range map[string]string{"minAvailable": minAvailable, "maxUnavailable": maxUnavailable} {
		if number, err := strconv.Atoi(text); err == nil {
			objSpec[field] = number
		} else if text != "" {
			objSpec[field] = text
		}
	}
	return createObject(s, c, "poddisruptionbudget", map[string]any{
		"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metav1.ObjectMeta{Name: name, Namespace: c.String("namespace")}, "spec": objSpec,
	})
}

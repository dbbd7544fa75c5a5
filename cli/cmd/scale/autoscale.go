package scale

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// defaultCPU is what a Pod should use of what it requests, if nothing is said.
const defaultCPU = "50%"

func NewAutoscaleCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "autoscale",
		Category:  cmdutil.GroupChange,
		Usage:     "have the number of Pods follow their load",
		ArgsUsage: "deploy/NAME --max N",
		UsageText: `skein autoscale deploy/web --max 10                     as many as keep each at 50% of the CPU that it requests
skein autoscale deploy/web --min 2 --max 10 --cpu 70%
skein autoscale deploy/web --max 10 --cpu 500m --memory 80%
skein get hpa                                           what it measures
skein describe hpa/web                                  what it has decided`,
		Description: "It creates a HorizontalPodAutoscaler. \"skein edit hpa/NAME\" changes it; after \"skein delete hpa/NAME\" the number stays as it is. \"skein scale --replicas 0\" turns a Deployment off until it is scaled up again.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "min", Value: 1, Usage: "at least `N` Pods"},
			&cli.IntFlag{Name: "max", Usage: "at most `N` Pods"},
			&cli.StringFlag{Name: "cpu", Usage: "`USE` of each Pod on average: 70% of what it requests, or 500m (default: " + defaultCPU + " if no --memory is given)"},
			&cli.IntFlag{Name: "cpu-percent", Usage: "as --cpu, a `PERCENTAGE` without its sign"},
			&cli.StringFlag{Name: "memory", Usage: "`USE` of each Pod on average: 80% of what it requests, or 200Mi"},
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the autoscaler; without it, that of what it scales"},
			&cli.BoolFlag{Name: "dry-run", Usage: "check it, change nothing; with -o print the manifest"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` name, or with --dry-run yaml or json"},
		},
		Action: s.Action(runAutoscale),
	}
}

// The parts of a HorizontalPodAutoscaler that autoscale fills in, in the order in which
// people write them.
type (
	autoscaler struct {
		APIVersion string           `json:"apiVersion"`
		Kind       string           `json:"kind"`
		Metadata   spec.ServiceMeta `json:"metadata"`
		Spec       autoscalerSpec   `json:"spec"`
	}
	autoscalerSpec struct {
		ScaleTargetRef scaleTarget        `json:"scaleTargetRef"`
		MinReplicas    int                `json:"minReplicas"`
		MaxReplicas    int                `json:"maxReplicas"`
		Metrics        []autoscalerMetric `json:"metrics"`
	}
	scaleTarget struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Name       string `json:"name"`
	}
	autoscalerMetric struct {
		Type     string         `json:"type"`
		Resource resourceMetric `json:"resource"`
	}
	resourceMetric struct {
		Name   string       `json:"name"`
		Target metricTarget `json:"target"`
	}
	metricTarget struct {
		Type               string `json:"type"`
		AverageUtilization int    `json:"averageUtilization,omitempty"`
		AverageValue       string `json:"averageValue,omitempty"`
	}
)

func runAutoscale(s *cmdutil.Session, c *cli.Context) error {
	if !c.IsSet("max") {
		return clierr.MissingArg(c, "--max")
	}
	if err := checkReplicaRange(c.Int("min"), c.Int("max")); err != nil {
		return err
	}
	metrics, err := autoscalerMetrics(s, c)
	if err != nil {
		return err
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := resource.NamedRefs(cluster, c, target.Workloads(c.Context, cluster, c.Args().Slice()))
	if err != nil {
		return err
	}
	if len(refs) > 1 {
		return clierr.Usage("autoscale one after the other", "%s takes one object", c.Command.HelpName)
	}
	if err := scalable(refs, scalableKinds+" can: skein autoscale deploy/NAME --max N"); err != nil {
		return err
	}
	object, _, err := resource.Read(c.Context, cluster, refs[0])
	if err != nil {
		return err
	}
	var target scaleTarget
	target.APIVersion, _ = output.Field(object, "apiVersion").(string)
	target.Kind, _ = output.Field(object, "kind").(string)
	target.Name = refs[0].GetName()
	made := autoscaler{
		APIVersion: "autoscaling/v2", Kind: "HorizontalPodAutoscaler", Metadata: spec.ServiceMeta{Name: target.Name},
		Spec: autoscalerSpec{ScaleTargetRef: target, MinReplicas: c.Int("min"), MaxReplicas: c.Int("max"), Metrics: metrics},
	}
	if name := c.String("name"); name != "" {
		made.Metadata.Name = name
	}
	if c.IsSet("namespace") {
		made.Metadata.Namespace = cluster.Namespace
	}
	document, err := json.Marshal(made)
	if err != nil {
		return fmt.Errorf("write the autoscaler: %w", err)
	}
	if format := c.String("output"); format != "" && format != "name" {
		return manifest.Print(s, c, document, format)
	}
	return autoscaled(s, c, cluster, document)
}

// checkReplicaRange says which of --min and --max is wrong.
func checkReplicaRange(least, most int) error {
	const off = "to turn the workload off, use \"skein scale deploy/NAME --replicas 0\""
	switch {
	case most < 1:
		return clierr.Usage(off, "--max %d: must be at least 1, as an autoscaler does not scale to zero", most)
	case least < 1:
		return clierr.Usage(off, "--min %d: must be at least 1, as an autoscaler does not scale to zero", least)
	case least > most:
		return clierr.Usage("lower --min or raise --max", "--min %d is greater than --max %d", least, most)
	}
	return nil
}

// autoscaled creates the autoscaler, and says what the server thinks of it.
func autoscaled(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, document []byte) error {
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "autoscale " + c.Args().First(), Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = "change it with \"skein edit hpa/NAME\", or delete it first"
		return f
	}
	if err != nil {
		return err
	}
	s.Warn(response.GetWarnings())
	for _, applied := range response.GetApplied() {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		s.PrintResult(c, applied.GetObject(), "autoscaled"+note)
	}
	return nil
}

// autoscalerMetrics reads what each Pod is to use.
func autoscalerMetrics(s *cmdutil.Session, c *cli.Context) ([]autoscalerMetric, error) {
	cpu, memory := c.String("cpu"), c.String("memory")
	switch {
	case c.IsSet("cpu-percent") && cpu != "":
		return nil, clierr.Usage("", "--cpu and --cpu-percent say the same: give one of them")
	case c.IsSet("cpu-percent"):
		cpu = strconv.Itoa(c.Int("cpu-percent")) + "%"
	case cpu == "" && memory == "":
		cpu = defaultCPU
	}
	var out []autoscalerMetric
	for _, m := range []struct{ name, value, unit string }{{"cpu", cpu, "m"}, {"memory", memory, "Mi"}} {
		if m.value == "" {
			continue
		}
		value := m.value
		if strings.Trim(value, "0123456789") == "" { // as kubectl reads it
			value += m.unit
			s.Warn([]string{fmt.Sprintf("--%s %s is read as %s of each Pod; for a share of what it requests write %s%%", m.name, m.value, value, m.value)})
		}
		target := metricTarget{Type: "AverageValue", AverageValue: value}
		if digits, share := strings.CutSuffix(value, "%"); share {
			n, err := strconv.Atoi(digits)
			if err != nil || n < 1 {
				return nil, clierr.Usage("", "--%s %s: want a percentage from 1%%", m.name, value)
			}
			target = metricTarget{Type: "Utilization", AverageUtilization: n}
		}
		out = append(out, autoscalerMetric{Type: "Resource", Resource: resourceMetric{m.name, target}})
	}
	return out, nil
}

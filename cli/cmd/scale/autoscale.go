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

// defaultCPU is the default target utilization, relative to a Pod's CPU request.
const defaultCPU = "50%"

func NewAutoscaleCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "autoscale",
		Category:  cmdutil.GroupManage,
		Usage:     "scale a workload automatically based on its load",
		ArgsUsage: "deploy/NAME --max N",
		UsageText: `# Keep the average CPU usage at 50% of the request
skein autoscale deploy/web --max 10

# Set a minimum and a different target
skein autoscale deploy/web --min 2 --max 10 --cpu 70%

# Scale on both CPU and memory
skein autoscale deploy/web --max 10 --cpu 500m --memory 80%

# Show the current measurements
skein get hpa

# Show the scaling decisions
skein describe hpa/web`,
		Description: "Creates a HorizontalPodAutoscaler. Change it with \"skein edit hpa/NAME\". After \"skein " +
			"delete hpa/NAME\", the number of replicas stays as it is. \"skein scale --replicas 0\" turns " +
			"a Deployment off until it is scaled up again.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "min", Value: 1, Usage: "run at least `N` Pods"},
			&cli.IntFlag{Name: "max", Usage: "run at most `N` Pods"},
			&cli.StringFlag{Name: "cpu", Usage: "target average CPU `USAGE` per Pod, such as 70% of its request or 500m (default: " + defaultCPU + " unless --memory is set)"},
			&cli.IntFlag{Name: "cpu-percent", Usage: "same as --cpu, with a `PERCENTAGE` as a plain number"},
			&cli.StringFlag{Name: "memory", Usage: "target average memory `USAGE` per Pod, such as 80% of its request or 200Mi"},
			&cli.StringFlag{Name: "name", Usage: "autoscaler `NAME` (default: the name of the workload)"},
			&cli.BoolFlag{Name: "dry-run", Usage: "validate without changing anything; with -o, print the manifest"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: name, or with --dry-run, yaml or json"},
		},
		Action: s.Action(runAutoscale),
	}
}

// The parts of a HorizontalPodAutoscaler that autoscale sets, in conventional manifest order.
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
		return clierr.Usage("autoscale the objects one at a time", "%s takes one object", c.Command.HelpName)
	}
	if err := checkScalable(refs, scalableKinds+" can be scaled: skein autoscale deploy/NAME --max N"); err != nil {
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
	hpa := autoscaler{
		APIVersion: "autoscaling/v2", Kind: "HorizontalPodAutoscaler", Metadata: spec.ServiceMeta{Name: target.Name},
		Spec: autoscalerSpec{ScaleTargetRef: target, MinReplicas: c.Int("min"), MaxReplicas: c.Int("max"), Metrics: metrics},
	}
	if name := c.String("name"); name != "" {
		hpa.Metadata.Name = name
	}
	if c.IsSet("namespace") {
		hpa.Metadata.Namespace = cluster.Namespace
	}
	document, err := json.Marshal(hpa)
	if err != nil {
		return fmt.Errorf("encode autoscaler: %w", err)
	}
	if format := c.String("output"); format != "" && format != "name" {
		return manifest.Print(s, c, document, format)
	}
	return createAutoscaler(s, c, cluster, document)
}

// checkReplicaRange validates --min and --max.
func checkReplicaRange(minReplicas, maxReplicas int) error {
	const hint = "to turn the workload off, use \"skein scale deploy/NAME --replicas 0\""
	switch {
	case maxReplicas < 1:
		return clierr.Usage(hint, "--max %d: must be at least 1, because an autoscaler does not scale to zero", maxReplicas)
	case minReplicas < 1:
		return clierr.Usage(hint, "--min %d: must be at least 1, because an autoscaler does not scale to zero", minReplicas)
	case minReplicas > maxReplicas:
		return clierr.Usage("lower --min or raise --max", "--min %d is greater than --max %d", minReplicas, maxReplicas)
	}
	return nil
}

// createAutoscaler creates the autoscaler and prints the server's warnings.
func createAutoscaler(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, document []byte) error {
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "autoscale " + c.Args().First(), Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var connectErr *connect.Error
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAlreadyExists {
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

// autoscalerMetrics parses the per-Pod usage targets.
func autoscalerMetrics(s *cmdutil.Session, c *cli.Context) ([]autoscalerMetric, error) {
	cpu, memory := c.String("cpu"), c.String("memory")
	switch {
	case c.IsSet("cpu-percent") && cpu != "":
		return nil, clierr.Usage("", "--cpu and --cpu-percent cannot be used together")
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
		if strings.Trim(value, "0123456789") == "" { // a bare number gets a default unit, as in kubectl
			value += m.unit
			s.Warn([]string{fmt.Sprintf("--%s %s is interpreted as %s per Pod; for a percentage of the request, use %s%%", m.name, m.value, value, m.value)})
		}
		target := metricTarget{Type: "AverageValue", AverageValue: value}
		if digits, isPercent := strings.CutSuffix(value, "%"); isPercent {
			n, err := strconv.Atoi(digits)
			if err != nil || n < 1 {
				return nil, clierr.Usage("", "--%s %s: expected a percentage of at least 1%%", m.name, value)
			}
			target = metricTarget{Type: "Utilization", AverageUtilization: n}
		}
		out = append(out, autoscalerMetric{Type: "Resource", Resource: resourceMetric{m.name, target}})
	}
	return out, nil
}

package scale

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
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

# Add a Pod for every 100 requests per second through an Ingress
skein autoscale deploy/web --max 10 --requests 100

# Stop after 10 minutes without a request, and start with the next one
skein autoscale deploy/web --min 0 --idle-timeout 10m

# Show the current measurements
skein get hpa

# Show the scaling decisions
skein describe hpa/web`,
		Description: "Creates a HorizontalPodAutoscaler. Change it with \"skein edit hpa/NAME\". After \"skein " +
			"delete hpa/NAME\", the number of replicas stays as it is. \"skein scale --replicas 0\" turns " +
			"a Deployment off until it is scaled up again.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "min", Value: 1, Usage: "run at least `N` Pods; with 0, an idle Deployment sleeps until its next request"},
			&cli.IntFlag{Name: "max", Usage: "run at most `N` Pods (required; with --min 0, defaults to 1)"},
			&cli.StringFlag{Name: "cpu", Usage: "target average CPU `USAGE` per Pod, such as 70% of its request or 500m (default: " + defaultCPU + " unless --memory or --requests is set)"},
			&cli.IntFlag{Name: "cpu-percent", Usage: "same as --cpu, with a `PERCENTAGE` as a plain number"},
			&cli.StringFlag{Name: "memory", Usage: "target average memory `USAGE` per Pod, such as 80% of its request or 200Mi"},
			&cli.Float64Flag{Name: "requests", Usage: "target `N` requests per second for each Pod, counted by the router"},
			&cli.DurationFlag{Name: "idle-timeout", Usage: "with --min 0, sleep after `DURATION` without a request or connection (default: 5m)"},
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
		APIVersion string         `json:"apiVersion"`
		Kind       string         `json:"kind"`
		Metadata   autoscalerMeta `json:"metadata"`
		Spec       autoscalerSpec `json:"spec"`
	}
	autoscalerMeta struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace,omitempty"`
		Annotations map[string]string `json:"annotations,omitempty"`
	}
	autoscalerSpec struct {
		ScaleTargetRef scaleTarget        `json:"scaleTargetRef"`
		MinReplicas    int                `json:"minReplicas"`
		MaxReplicas    int                `json:"maxReplicas"`
		Metrics        []autoscalerMetric `json:"metrics,omitempty"`
	}
	scaleTarget struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Name       string `json:"name"`
	}
	autoscalerMetric struct {
		Type     string         `json:"type"`
		Resource resourceMetric `json:"resource,omitzero"`
		Object   objectMetric   `json:"object,omitzero"`
	}
	objectMetric struct {
		DescribedObject scaleTarget  `json:"describedObject"`
		Metric          metricName   `json:"metric"`
		Target          metricTarget `json:"target"`
	}
	metricName struct {
		Name string `json:"name"`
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
	minReplicas, maxReplicas, err := replicaRange(c)
	if err != nil {
		return err
	}
	metrics, err := autoscalerMetrics(s, c, minReplicas == 0 && maxReplicas == 1)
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
	if c.IsSet("requests") {
		requests, err := requestMetrics(c, cluster, object)
		if err != nil {
			return err
		}
		metrics = append(metrics, requests...)
	}
	var target scaleTarget
	target.APIVersion, _ = output.Field(object, "apiVersion").(string)
	target.Kind, _ = output.Field(object, "kind").(string)
	target.Name = refs[0].GetName()
	hpa := autoscaler{
		APIVersion: "autoscaling/v2", Kind: "HorizontalPodAutoscaler", Metadata: autoscalerMeta{Name: target.Name},
		Spec: autoscalerSpec{ScaleTargetRef: target, MinReplicas: minReplicas, MaxReplicas: maxReplicas, Metrics: metrics},
	}
	if name := c.String("name"); name != "" {
		hpa.Metadata.Name = name
	}
	if c.IsSet("idle-timeout") {
		hpa.Metadata.Annotations = map[string]string{"skein.dev/idle-timeout": c.Duration("idle-timeout").String()}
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
	return createAutoscaler(s, c, cluster, hpa.Metadata.Name, document)
}

// replicaRange validates --min, --max and --idle-timeout, and returns the first two.
func replicaRange(c *cli.Context) (minReplicas, maxReplicas int, err error) {
	minReplicas, maxReplicas = c.Int("min"), c.Int("max")
	if !c.IsSet("max") {
		if minReplicas != 0 || slices.ContainsFunc([]string{"cpu", "cpu-percent", "memory", "requests"}, c.IsSet) {
			return 0, 0, clierr.MissingArg(c, "--max")
		}
		maxReplicas = 1
	}
	switch {
	case maxReplicas < 1:
		err = clierr.Usage(`to turn the workload off, use "skein scale deploy/NAME --replicas 0"`, "--max %d: must be at least 1", maxReplicas)
	case minReplicas < 0:
		err = clierr.Usage("", "--min %d: cannot be negative", minReplicas)
	case minReplicas > maxReplicas:
		err = clierr.Usage("lower --min or raise --max", "--min %d is greater than --max %d", minReplicas, maxReplicas)
	case c.IsSet("idle-timeout") && minReplicas > 0:
		err = clierr.Usage("add --min 0", "--idle-timeout only applies to a Deployment that scales to zero")
	case c.IsSet("idle-timeout") && c.Duration("idle-timeout") < time.Second:
		err = clierr.Usage("", "--idle-timeout %s: must be at least 1s", c.Duration("idle-timeout"))
	}
	return minReplicas, maxReplicas, err
}

// requestMetrics returns a metric for each Service that selects the Pods of a workload. If there is
// none yet, it assumes one with the workload's name, as "skein expose" creates it.
func requestMetrics(c *cli.Context, cluster *client.Cluster, workload map[string]any) ([]autoscalerMetric, error) {
	response, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "services", Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name string }
			Spec     struct{ Selector map[string]string }
		}
	}
	if err := json.Unmarshal(response.GetDocument(), &list); err != nil {
		return nil, fmt.Errorf("decode Services: %w", err)
	}
	labels, _ := output.Field(workload, "spec", "template", "metadata", "labels").(map[string]any)
	var names []string
	for _, service := range list.Items {
		selects := len(service.Spec.Selector) > 0
		for key, value := range service.Spec.Selector {
			selects = selects && labels[key] == value
		}
		if selects {
			names = append(names, service.Metadata.Name)
		}
	}
	if len(names) == 0 {
		name, _ := output.Field(workload, "metadata", "name").(string)
		names = []string{name}
	}
	var out []autoscalerMetric
	for _, name := range names {
		out = append(out, autoscalerMetric{Type: "Object", Object: objectMetric{
			DescribedObject: scaleTarget{APIVersion: "v1", Kind: "Service", Name: name}, Metric: metricName{"requests_per_second"},
			Target: metricTarget{Type: "AverageValue", AverageValue: strconv.FormatFloat(c.Float64("requests"), 'f', -1, 64)},
		}})
	}
	return out, nil
}

// createAutoscaler creates the autoscaler and prints the server's warnings.
func createAutoscaler(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string, document []byte) error {
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "autoscale " + c.Args().First(), Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var connectErr *connect.Error
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf(`run "skein edit hpa/%[1]s" to change the existing autoscaler, or run "skein delete hpa/%[1]s" first`, name)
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

// autoscalerMetrics parses the per-Pod usage targets. If optional is false and there is no other
// target, it returns the default.
func autoscalerMetrics(s *cmdutil.Session, c *cli.Context, optional bool) ([]autoscalerMetric, error) {
	cpu, memory := c.String("cpu"), c.String("memory")
	switch {
	case c.IsSet("requests") && (!(c.Float64("requests") > 0) || math.IsInf(c.Float64("requests"), 0)):
		return nil, clierr.Usage("", "--requests %v: expected a number greater than 0", c.Float64("requests"))
	case c.IsSet("cpu-percent") && cpu != "":
		return nil, clierr.Usage("", "--cpu and --cpu-percent cannot be used together")
	case c.IsSet("cpu-percent"):
		cpu = strconv.Itoa(c.Int("cpu-percent")) + "%"
	case cpu == "" && memory == "" && !c.IsSet("requests") && !optional:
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

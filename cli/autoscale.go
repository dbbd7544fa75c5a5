package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// defaultCPU is what a Pod should use of what it requests, if nothing is said.
const defaultCPU = "50%"

func (s *session) autoscaleCommand() *cli.Command {
	return &cli.Command{
		Name:      "autoscale",
		Category:  groupChange,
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
		Action: s.autoscale,
	}
}

// The parts of a HorizontalPodAutoscaler that autoscale fills in, in the order in which
// people write them.
type (
	autoscaler struct {
		APIVersion string         `json:"apiVersion"`
		Kind       string         `json:"kind"`
		Metadata   serviceMeta    `json:"metadata"`
		Spec       autoscalerSpec `json:"spec"`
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

func (s *session) autoscale(c *cli.Context) error {
	if !c.IsSet("max") {
		return missing(c, "--max")
	}
	if err := checkReplicaRange(c.Int("min"), c.Int("max")); err != nil {
		return err
	}
	metrics, err := s.autoscalerMetrics(c)
	if err != nil {
		return err
	}
	cluster, err := s.connectFor(c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := cluster.namedRefs(c, cluster.workloads(c.Context, c.Args().Slice()))
	if err != nil {
		return err
	}
	if len(refs) > 1 {
		return usageError("autoscale one after the other", "%s takes one object", c.Command.HelpName)
	}
	if err := scalable(refs, scalableKinds+" can: skein autoscale deploy/NAME --max N"); err != nil {
		return err
	}
	object, _, err := cluster.read(c.Context, refs[0])
	if err != nil {
		return err
	}
	var target scaleTarget
	target.APIVersion, _ = field(object, "apiVersion").(string)
	target.Kind, _ = field(object, "kind").(string)
	target.Name = refs[0].GetName()
	made := autoscaler{
		APIVersion: "autoscaling/v2", Kind: "HorizontalPodAutoscaler", Metadata: serviceMeta{Name: target.Name},
		Spec: autoscalerSpec{ScaleTargetRef: target, MinReplicas: c.Int("min"), MaxReplicas: c.Int("max"), Metrics: metrics},
	}
	if name := c.String("name"); name != "" {
		made.Metadata.Name = name
	}
	if c.IsSet("namespace") {
		made.Metadata.Namespace = cluster.namespace
	}
	document, err := json.Marshal(made)
	if err != nil {
		return fmt.Errorf("write the autoscaler: %w", err)
	}
	if format := c.String("output"); format != "" && format != "name" {
		return s.printManifest(c, document, format)
	}
	return s.autoscaled(c, cluster, document)
}

// checkReplicaRange says which of --min and --max is wrong.
func checkReplicaRange(least, most int) error {
	const off = "to turn the workload off, use \"skein scale deploy/NAME --replicas 0\""
	switch {
	case most < 1:
		return usageError(off, "--max %d: must be at least 1, as an autoscaler does not scale to zero", most)
	case least < 1:
		return usageError(off, "--min %d: must be at least 1, as an autoscaler does not scale to zero", least)
	case least > most:
		return usageError("lower --min or raise --max", "--min %d is greater than --max %d", least, most)
	}
	return nil
}

// autoscaled creates the autoscaler, and says what the server thinks of it.
func (s *session) autoscaled(c *cli.Context, cluster *cluster, document []byte) error {
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "autoscale " + c.Args().First(), Namespace: cluster.namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists {
		f := explain(err)
		f.hint = "change it with \"skein edit hpa/NAME\", or delete it first"
		return f
	}
	if err != nil {
		return err
	}
	s.warn(response.GetWarnings())
	for _, applied := range response.GetApplied() {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		s.did(c, applied.GetObject(), "autoscaled"+note)
	}
	return nil
}

// autoscalerMetrics reads what each Pod is to use.
func (s *session) autoscalerMetrics(c *cli.Context) ([]autoscalerMetric, error) {
	cpu, memory := c.String("cpu"), c.String("memory")
	switch {
	case c.IsSet("cpu-percent") && cpu != "":
		return nil, usageError("", "--cpu and --cpu-percent say the same: give one of them")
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
			s.warn([]string{fmt.Sprintf("--%s %s is read as %s of each Pod; for a share of what it requests write %s%%", m.name, m.value, value, m.value)})
		}
		target := metricTarget{Type: "AverageValue", AverageValue: value}
		if digits, share := strings.CutSuffix(value, "%"); share {
			n, err := strconv.Atoi(digits)
			if err != nil || n < 1 {
				return nil, usageError("", "--%s %s: want a percentage from 1%%", m.name, value)
			}
			target = metricTarget{Type: "Utilization", AverageUtilization: n}
		}
		out = append(out, autoscalerMetric{Type: "Resource", Resource: resourceMetric{m.name, target}})
	}
	return out, nil
}

package metrics

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	dto "github.com/prometheus/client_model/go"
	"go.yaml.in/yaml/v3"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md")

const docs = "../../docs"

// sections are the families as the page has them.
var sections = []struct {
	title, text string
	families    *families
}{
	{"Containers", "`/metrics` of the node that they run on. Names and meaning are cAdvisor's.", &containerFamilies},
	{"Machines", "`/metrics` of each node. Names and meaning are the node exporter's.", &machineFamilies},
	{"Services", "`/metrics` of each node. A connection counts on the node through which it came, so that the sum over all nodes is the whole.", &trafficFamilies},
	{"Pod network", "`/metrics` of each node. See [the self-test](networking.md#self-test).", &selfTestFamilies},
	{"Volumes", "`/metrics` of the node that has the data, measured about once a minute. Names are the kubelet's.", &volumeFamilies},
	{"Agents", "`/metrics` of each node, with `process_*` and `go_*` as every Go program has them. `changes(process_start_time_seconds[1h])` counts restarts.", &selfFamilies},
	{"Objects", "`/metrics/cluster`. Names and meaning are those of kube-state-metrics where they begin with `kube_`.", &objectFamilies},
	{"Pods", "`/metrics/cluster`. Names and meaning are those of kube-state-metrics.", &podFamilies},
	{"DaemonSets, StatefulSets, ReplicaSets and ReplicationControllers", "`/metrics/cluster`. Names and meaning are those of kube-state-metrics.", &workloadFamilies},
	{"Jobs and CronJobs", "`/metrics/cluster`. Names and meaning are those of kube-state-metrics.", &jobFamilies},
	{"ResourceQuotas", "`/metrics/cluster`. Names are those of kube-state-metrics. A Pod counts once it has a node.", &quotaFamilies},
	{"HorizontalPodAutoscalers", "`/metrics/cluster`. Names and meaning are those of kube-state-metrics.", &autoscalerFamilies},
	{"Volume backups", "`/metrics/cluster`, for claims that are [backed up to a bucket](backups.md).", &backupFamilies},
	{"Cluster backups", "`/metrics/cluster`, for each [backup schedule](backups.md#on-a-schedule).", &backupScheduleFamilies},
	{"Control plane", "`/metrics/cluster`.", &controlFamilies},
}

// The page is written from the families themselves: -update rewrites it.
func TestThePageOfMetricsIsCurrent(t *testing.T) {
	var b strings.Builder
	b.WriteString("# Metrics\n\n[Operations](operations.md#metrics) tells how to collect them. " +
		"This page is written by `go test ./agent/metrics -run Page -update`.\n")
	for _, s := range sections {
		fmt.Fprintf(&b, "\n## %s\n\n%s\n\n| metric | labels | |\n|---|---|---|\n", s.title, s.text)
		for _, f := range *s.families {
			labels := ""
			if len(f.labels) > 0 {
				labels = "`" + strings.Join(f.labels, "` `") + "`"
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", f.name, labels, f.help)
		}
	}
	path := filepath.Join(docs, "reference", "metrics.md")
	if *update {
		if err := os.WriteFile(path, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(b.String(), string(got)); diff != "" {
		t.Errorf("docs/reference/metrics.md is out of date: go test ./agent/metrics -run Page -update (-want +got):\n%s", diff)
	}
}

// exposed are the metrics that there are, with their labels.
func exposed(t *testing.T) map[string][]string {
	t.Helper()
	out := map[string][]string{"up": nil} // Prometheus' own
	for _, s := range sections {
		for _, f := range *s.families {
			if out[f.name] != nil {
				t.Errorf("two metrics are called %s", f.name)
			}
			out[f.name] = append([]string{}, f.labels...)
		}
	}
	s, _ := newServer(t)
	all, err := s.process.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		out[f.GetName()] = labelsOf(f)
	}
	return out
}

func labelsOf(f *dto.MetricFamily) (out []string) {
	for _, l := range f.GetMetric()[0].GetLabel() {
		out = append(out, l.GetName())
	}
	return out
}

var (
	quoted     = regexp.MustCompile(`"[^"]*"`)
	ranges     = regexp.MustCompile(`\[[^\]]*\]`)
	matchers   = regexp.MustCompile(`\{([^}]*)\}`)
	groupings  = regexp.MustCompile(`\b(?:by|without|on|ignoring|group_left|group_right)\s*\(([^)]*)\)`)
	word       = regexp.MustCompile(`[a-zA-Z_:][a-zA-Z0-9_:]*`)
	identifier = regexp.MustCompile(`[a-zA-Z_:][a-zA-Z0-9_:]*\s*\(?`)
	operators  = []string{"and", "or", "unless", "bool", "offset"}
)

// named returns the metrics and the labels that an expression names.
func named(expr string) (metrics, labels []string) {
	expr = ranges.ReplaceAllString(quoted.ReplaceAllString(expr, ""), "")
	for _, clause := range []*regexp.Regexp{matchers, groupings} {
		for _, m := range clause.FindAllStringSubmatch(expr, -1) {
			labels = append(labels, word.FindAllString(m[1], -1)...)
		}
		expr = clause.ReplaceAllString(expr, "")
	}
	for _, name := range identifier.FindAllString(expr, -1) {
		if !strings.HasSuffix(name, "(") && !slices.Contains(operators, strings.TrimSpace(name)) {
			metrics = append(metrics, strings.TrimSpace(name))
		}
	}
	return metrics, labels
}

func TestNamed(t *testing.T) {
	metrics, labels := named(`topk(10, sum by (pod) (rate(a_total{x="b",y!~"$c"}[5m])) / on (z) group_left () b) > 0 and c`)
	if !slices.Equal(metrics, []string{"a_total", "b", "c"}) || !slices.Equal(labels, []string{"x", "y", "pod", "z"}) {
		t.Errorf("metrics %v, labels %v", metrics, labels)
	}
}

// checkExpr finds what an expression names that is not there.
func checkExpr(t *testing.T, where, expr string, there map[string][]string) {
	t.Helper()
	metrics, labels := named(expr)
	if len(metrics) == 0 {
		t.Errorf("%s names no metric: %s", where, expr)
	}
	known := []string{"instance", "job"}
	for _, name := range metrics {
		has, ok := there[name]
		if !ok {
			t.Errorf("%s: there is no metric %s: %s", where, name, expr)
		}
		known = append(known, has...)
	}
	for _, l := range labels {
		if !slices.Contains(known, l) {
			t.Errorf("%s: no metric of it has a label %s: %s", where, l, expr)
		}
	}
}

func TestTheDashboardNamesMetricsThatExist(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(docs, "monitoring", "grafana-dashboard.json"))
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Templating struct {
			List []struct {
				Name  string
				Type  string
				Query any
			}
		}
		Panels []struct {
			ID      int
			Type    string
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	there, ids := exposed(t), map[int]bool{}
	for _, p := range dashboard.Panels {
		if ids[p.ID] || len(p.Targets) == 0 && p.Type != "row" {
			t.Errorf("panel %q has no query, or the number of another", p.Title)
		}
		ids[p.ID] = true
		for _, target := range p.Targets {
			checkExpr(t, p.Title, target.Expr, there)
		}
	}
	values := regexp.MustCompile(`^label_values\((\w+), (\w+)\)$`)
	for _, v := range dashboard.Templating.List {
		query, is := v.Query.(map[string]any)
		if !is {
			continue // the choice of a data source
		}
		m := values.FindStringSubmatch(fmt.Sprint(query["query"]))
		if m == nil {
			t.Errorf("variable %s: %v", v.Name, query["query"])
			continue
		}
		checkExpr(t, "variable "+v.Name, m[1]+"{"+m[2]+`=""}`, there)
	}
	if len(ids) < 20 {
		t.Errorf("%d panels were found: %v", len(ids), slices.Sorted(maps.Keys(ids)))
	}
}

func TestAlertsNameMetricsThatExist(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(docs, "monitoring", "alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	if len(file.Groups) != 1 || len(file.Groups[0].Rules) == 0 {
		t.Fatalf("no rules: %+v", file)
	}
	there := exposed(t)
	for _, r := range file.Groups[0].Rules {
		checkExpr(t, r.Alert, r.Expr, there)
		if r.Annotations["summary"] == "" {
			t.Errorf("%s says nothing", r.Alert)
		}
	}
}

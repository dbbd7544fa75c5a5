package podapi

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	quantity "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/warning"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// usageTimeout limits how long a node may take to report. It may need two samples, one second
	// apart.
	usageTimeout = 5 * time.Second
	// usageWindow is the nominal period over which CPU usage is averaged.
	usageWindow = time.Second
)

func (s *server) getNodeUsage(_ context.Context, req resource.Request) (runtime.Object, error) {
	items, err := s.nodeUsage(req)
	if err != nil || len(items) == 0 {
		return nil, cmp.Or[error](err, apierrors.NewNotFound(metricsv1.Resource("nodemetrics"), req.Name))
	}
	return &items[0], nil
}

func (s *server) listNodeUsage(_ context.Context, req resource.Request) (runtime.Object, error) {
	items, err := s.nodeUsage(req)
	return &metricsv1.NodeMetricsList{Items: items}, err
}

// nodeUsage returns the gossiped usage of the selected nodes that are not dead.
func (s *server) nodeUsage(req resource.Request) ([]metricsv1.NodeMetrics, error) {
	items := []metricsv1.NodeMetrics{}
	health := s.Cfg.Peers.Health()
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		h, known := health[row.Key.Name]
		meta, selected := s.usageMeta(req, row)
		if !selected || !known || h.State == "dead" {
			continue
		}
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		capacity := node.Status.Capacity
		items = append(items, metricsv1.NodeMetrics{
			ObjectMeta: meta, Timestamp: meta.CreationTimestamp, Window: metav1.Duration{Duration: usageWindow},
			Usage: usage(int64(h.CPU*float64(capacity.Cpu().MilliValue())), int64(h.Memory*float64(capacity.Memory().Value()))),
		})
	}
	return items, nil
}

func (s *server) getPodUsage(ctx context.Context, req resource.Request) (runtime.Object, error) {
	items := s.podUsage(ctx, req)
	if len(items) == 0 {
		return nil, apierrors.NewNotFound(metricsv1.Resource("podmetrics"), req.Namespace+"/"+req.Name)
	}
	return &items[0], nil
}

func (s *server) listPodUsage(ctx context.Context, req resource.Request) (runtime.Object, error) {
	return &metricsv1.PodMetricsList{Items: s.podUsage(ctx, req)}, nil
}

// podUsage asks the nodes of the selected Pods for their usage. It omits the Pods of a node that
// does not respond, with a warning.
func (s *server) podUsage(ctx context.Context, req resource.Request) []metricsv1.PodMetrics {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	var (
		items = []metricsv1.PodMetrics{}
		mu    sync.Mutex
		wg    sync.WaitGroup
	)
	store := s.Cfg.Consensus.Store()
	for _, node := range store.List(object.KindNode, "", "") {
		pods := map[string]metav1.ObjectMeta{} // by UID
		for _, row := range store.List(object.KindPod, req.Namespace, object.NodeIndex(node.Key.Name)) {
			if meta, selected := s.usageMeta(req, row); selected {
				pods[row.UID] = meta
			}
		}
		if len(pods) == 0 {
			continue
		}
		wg.Go(func() {
			found, err := s.podUsageOn(ctx, node.Key.Name, pods)
			if err != nil {
				warning.AddWarning(ctx, "", "cannot get usage from node "+node.Key.Name+": "+s.ErrorText(ctx, err))
			}
			mu.Lock()
			defer mu.Unlock()
			items = append(items, found...)
		})
	}
	wg.Wait()
	slices.SortFunc(items, func(a, b metricsv1.PodMetrics) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return items
}

// podUsageOn returns the usage of those of a node's Pods that have a running container.
func (s *server) podUsageOn(ctx context.Context, node string, pods map[string]metav1.ObjectMeta) ([]metricsv1.PodMetrics, error) {
	containers, err := s.UsageOf(ctx, node)
	if err != nil {
		return nil, err
	}
	byPod := map[string]map[string]metricsv1.ContainerMetrics{}
	for _, c := range containers {
		if byPod[c.GetPodUid()] == nil {
			byPod[c.GetPodUid()] = map[string]metricsv1.ContainerMetrics{}
		}
		byPod[c.GetPodUid()][c.GetContainer()] = metricsv1.ContainerMetrics{Name: c.GetContainer(), Usage: usage(c.GetCpuMilli(), c.GetMemoryBytes())}
	}
	var items []metricsv1.PodMetrics
	for uid, meta := range pods {
		if len(byPod[uid]) > 0 {
			items = append(items, metricsv1.PodMetrics{
				ObjectMeta: meta, Timestamp: meta.CreationTimestamp, Window: metav1.Duration{Duration: usageWindow},
				Containers: slices.SortedFunc(maps.Values(byPod[uid]), func(a, b metricsv1.ContainerMetrics) int { return strings.Compare(a.Name, b.Name) }),
			})
		}
	}
	return items, nil
}

// usageMeta returns the metadata of the metrics of a Node or Pod, and whether req selects them.
func (s *server) usageMeta(req resource.Request, row *state.Row) (metav1.ObjectMeta, bool) {
	if req.Name != "" && req.Name != row.Key.Name || !req.Fields.Matches(fields.Set{"metadata.name": row.Key.Name, "metadata.namespace": row.Key.Namespace}) {
		return metav1.ObjectMeta{}, false
	}
	meta := metav1.ObjectMeta{Name: row.Key.Name, Namespace: row.Key.Namespace, Labels: object.Labels(row), CreationTimestamp: metav1.NewTime(s.Cfg.Now())}
	return meta, req.Labels.Matches(labels.Set(meta.Labels))
}

// usage rounds memory down to kibibytes, as metrics-server does.
func usage(cpuMilli, memoryBytes int64) corev1.ResourceList {
	return corev1.ResourceList{
		corev1.ResourceCPU:    *quantity.NewMilliQuantity(cpuMilli, quantity.DecimalSI),
		corev1.ResourceMemory: *quantity.NewQuantity(memoryBytes&^1023, quantity.BinarySI),
	}
}

package dockerprojects

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/checks"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composename"
	"github.com/skein-dev/skein/internal/project/proxylabel"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// logTimeout limits the wait for the log of a service that has failed.
const logTimeout = 3 * time.Second

func (s *Server) stored(namespace string) (*cluster.DockerProject, error) {
	row, exists := s.Cfg.Consensus.Store().Get(object.DockerProjectKey(namespace))
	if !exists {
		return nil, notLinked(namespace)
	}
	return object.Decode[cluster.DockerProject](row)
}

// TakeDockerBaseline examines a project in Docker as a trial examines the earlier version, and stores
// the result in its record.
func (h *handler) TakeDockerBaseline(ctx context.Context, req *skeinv1.TakeDockerBaselineRequest) (*skeinv1.TakeDockerBaselineResponse, error) {
	if err := h.requireLeader(); err != nil {
		return nil, err
	}
	namespace := req.GetNamespace()
	record, err := h.stored(namespace)
	if err != nil {
		return nil, err
	}
	if record.Spec.Phase.Owner() != dockerproject.OwnerDocker {
		return nil, refusal("", "project %s no longer runs in Docker", namespace)
	}

	found, err := h.examine(ctx, record, release.PageCheck{Path: req.GetCheckPath(), Text: req.GetCheckText()})
	if err != nil {
		return nil, err
	}
	if problem := checks.Refusal(&found.Inspection); problem != nil {
		return nil, refusal(problem.Hint, "project %s: %s", namespace, problem.Message)
	}

	err = h.edit(ctx, namespace, func(stored *cluster.DockerProject) (err error) {
		stored.Baseline, err = json.Marshal(&found)
		return err
	})
	out := &skeinv1.TakeDockerBaselineResponse{Pages: int32(len(found.Pages)), Unchecked: found.Unchecked}
	for _, ports := range found.Ports {
		out.Ports += int32(len(ports))
	}
	return out, err
}

// examine returns the baseline of a project in Docker.
func (s *Server) examine(ctx context.Context, record *cluster.DockerProject, check release.PageCheck) (found baseline, _ error) {
	namespace := record.Namespace
	failure := func(err error) error {
		return refusal("run the command again", "cannot examine project %s in Docker: %v", namespace, err)
	}

	group, err := s.containersOfGroup(ctx, record)
	if err != nil {
		return found, err
	}
	move := s.inspectorOf(record, group)

	connections, err := lastingConnections(ctx, move, namespace)
	if err != nil {
		return found, failure(err)
	}
	found.Links = linksOf(namespace, connections, group)

	var live []object.Object
	for _, pod := range move.Containers {
		live = append(live, pod)
	}
	found.Inspection, err = checks.Project{Inspector: move, Namespace: namespace, Check: check}.Baseline(ctx, live, nil)
	if err != nil {
		return found, failure(err)
	}

	node := record.Spec.Node
	found.HostAccepts, err = probeHost(ctx, move, node, s.probesOf(node, hostPortsOf(namespace, found.Ports, group)))
	if err != nil {
		return found, failure(err)
	}
	return found, nil
}

// containersOfGroup returns the containers of the projects that move together with one, by namespace.
func (s *Server) containersOfGroup(ctx context.Context, record *cluster.DockerProject) (map[string][]*skeinv1.DockerContainer, error) {
	own, err := s.containersOf(ctx, record)
	if err != nil {
		return nil, err
	}

	group := map[string][]*skeinv1.DockerContainer{record.Namespace: own}
	for _, namespace := range record.Spec.Group {
		if namespace == record.Namespace {
			continue
		}
		neighbor, err := s.stored(namespace)
		if err != nil {
			return nil, err
		}
		group[namespace], err = s.containersOf(ctx, neighbor)
		if err != nil {
			return nil, err
		}
	}
	return group, nil
}

// inspectorOf returns the inspector of a project's containers in Docker.
func (s *Server) inspectorOf(record *cluster.DockerProject, group map[string][]*skeinv1.DockerContainer) *inspection.Move {
	move := &inspection.Move{Server: s.inspection, InDocker: true, ProxyPorts: map[string][]inspection.ProxyPort{}}
	for _, c := range group[record.Namespace] {
		move.Containers = append(move.Containers, s.podOf(record, c))
		if ports := proxyPorts(c); len(ports) > 0 {
			move.ProxyPorts[composename.Object(c.GetService())] = ports
		}
	}
	if len(move.ProxyPorts) == 0 {
		return move
	}

	move.Hosts = hostsOf(slices.Concat(slices.Collect(maps.Values(group))...))
	for _, host := range record.Spec.Hosts { // last, because the number of pages is limited
		if !slices.Contains(move.Hosts, host) {
			move.Hosts = append(move.Hosts, host)
		}
	}
	return move
}

// containersOf returns the containers of a project in Docker. It omits the services that the move leaves
// stopped, because their sites would fail the check of the proxy.
func (s *Server) containersOf(ctx context.Context, record *cluster.DockerProject) ([]*skeinv1.DockerContainer, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	node := record.Spec.Node
	namespace := record.Namespace
	response, err := s.node(node).ListDockerContainers(ctx, &skeinv1.ListDockerContainersRequest{Namespace: namespace})
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	if response.GetProblem() != "" {
		return nil, refusal("", "node %s cannot examine project %s in Docker: %s", node, namespace, response.GetProblem())
	}

	judged := judgedServices(record)
	return slices.DeleteFunc(response.GetContainers(), func(c *skeinv1.DockerContainer) bool {
		isJudged, isRecorded := judged[composename.Object(c.GetService())]
		return isRecorded && !isJudged
	}), nil
}

// judgedServices reports for each recorded service whether it must work after the move.
func judgedServices(record *cluster.DockerProject) map[string]bool {
	judged := map[string]bool{}
	for _, c := range record.Spec.Containers {
		service := composename.Object(c.Service)
		judged[service] = judged[service] || !c.Unready
	}
	return judged
}

// podOf returns a Pod with the properties of a container that the checks read.
func (s *Server) podOf(record *cluster.DockerProject, c *skeinv1.DockerContainer) *corev1.Pod {
	service := composename.Object(c.GetService())
	spec := corev1.Container{Name: service}
	for _, port := range slices.Sorted(maps.Keys(c.GetPublished())) {
		spec.Ports = append(spec.Ports, corev1.ContainerPort{ContainerPort: port, Protocol: corev1.ProtocolTCP})
	}
	if c.GetHasHealthCheck() {
		spec.ReadinessProbe = &corev1.Probe{}
	}

	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: record.Namespace, Name: service, UID: types.UID(c.GetUid()),
			Labels: map[string]string{release.LabelService: service}, Annotations: c.GetLabels(),
		},
		Spec: corev1.PodSpec{NodeName: record.Spec.Node, HostNetwork: c.GetHostNetwork(), Containers: []corev1.Container{spec}},
	}
	if node, exists := s.Node(record.Spec.Node); exists && len(node.Status.Addresses) > 0 {
		pod.Status.HostIP = node.Status.Addresses[0].Address // the client in X-Forwarded-For
	}
	return pod
}

// proxyPorts returns the ports on which a container may route visitors to other containers.
func proxyPorts(c *skeinv1.DockerContainer) (ports []inspection.ProxyPort) {
	public := map[int32]int32{}
	if c.GetMountsSocket() { // a tunnel may reach it without a published port
		public = map[int32]int32{80: 80, 443: 443}
	}
	for port, published := range c.GetPublished() {
		if published == 80 || published == 443 {
			public[port] = published
		}
	}

	for _, port := range slices.Sorted(maps.Keys(public)) {
		ports = append(ports, inspection.ProxyPort{Port: port, TLS: public[port] == 443})
	}
	return ports
}

// hostsOf returns the sorted host names in the labels for proxies.
func hostsOf(containers []*skeinv1.DockerContainer) []string {
	hosts := map[string]bool{}
	for _, c := range containers {
		for _, site := range proxylabel.Parse(c.GetLabels()) {
			hosts[site.Host] = true
		}
	}
	delete(hosts, "")
	return slices.Sorted(maps.Keys(hosts))
}

// JudgeDockerMove sends each new reason for the wait, and then the verdict.
func (h *handler) JudgeDockerMove(ctx context.Context, req *skeinv1.JudgeDockerMoveRequest, stream skeinv1connect.DockerProjectServiceJudgeDockerMoveServerStream) error {
	if err := h.requireLeader(); err != nil {
		return err
	}
	if len(req.GetNamespaces()) == 0 {
		return backend.BadRequest("no project specified")
	}

	move := &inspection.Move{Server: h.inspection}
	request := releases.MoveRequest{Inspector: move}
	var comparisons []*comparison
	for _, namespace := range req.GetNamespaces() {
		record, before, err := h.baselineOf(namespace)
		if err != nil {
			return err
		}
		request.Projects = append(request.Projects, movedProject(record, before))
		comparisons = append(comparisons, newComparison(move, record, before))
	}

	var last releases.MoveResult
	request.Progress = func(r releases.MoveResult) error {
		for _, c := range comparisons {
			_ = c.sample(ctx) // amend takes a last sample, and reports its error
		}
		if r.Namespace == last.Namespace && r.Reason == last.Reason {
			return nil
		}
		last = r
		return stream.Send(&skeinv1.JudgeDockerMoveResponse{Namespace: r.Namespace, Reason: r.Reason})
	}

	leading, cancel := h.UntilLeaderChange(ctx)
	defer cancel()
	result, err := h.JudgeMove(leading, request)
	if leading.Err() != nil {
		return backend.ErrNotLeader
	}
	if err != nil {
		return err
	}

	for _, c := range comparisons {
		if result.Verdict != release.VerdictPassed {
			break
		}
		if err := c.amend(ctx, &result); err != nil {
			return err
		}
	}
	return stream.Send(h.verdictOf(ctx, result))
}

// baselineOf fails unless skein owns the project.
func (s *Server) baselineOf(namespace string) (_ *cluster.DockerProject, before baseline, _ error) {
	record, err := s.stored(namespace)
	if err != nil {
		return nil, before, err
	}
	if reason, hint := record.Project().Refusal(); reason != "" {
		return nil, before, refusal(hint, "%s", reason)
	}

	before.Detailed = true
	if len(record.Baseline) > 0 {
		if err := json.Unmarshal(record.Baseline, &before); err != nil {
			return nil, before, fmt.Errorf("decode the baseline of project %s: %w", namespace, err)
		}
	}
	return record, before, nil
}

func movedProject(record *cluster.DockerProject, before baseline) releases.MovedProject {
	project := releases.MovedProject{Namespace: record.Namespace, Baseline: before.Inspection}
	judged := judgedServices(record)
	running := map[string]bool{}
	for _, c := range record.Spec.Containers {
		service := composename.Object(c.Service)
		running[service] = running[service] || c.Running
	}
	project.Judges = func(service string) bool { return judged[service] }
	project.Exited = slices.DeleteFunc(slices.Sorted(maps.Keys(running)), func(service string) bool { return running[service] })
	return project
}

func (s *Server) verdictOf(ctx context.Context, r releases.MoveResult) *skeinv1.JudgeDockerMoveResponse {
	out := &skeinv1.JudgeDockerMoveResponse{
		Done: true, Passed: r.Verdict == release.VerdictPassed, Namespace: r.Namespace, Service: r.Service, Reason: r.Reason, Remarks: r.Remarks,
	}
	if strings.Contains(r.Hint, "trial.check") { // the rest of the judge's hints is about updates
		out.Hint = "if the page may differ, set x-skein.trial.check to a path and a text that it always has"
	}

	if r.Service != "" {
		ctx, cancel := context.WithTimeout(ctx, logTimeout)
		defer cancel()
		out.Log = s.inspection.LastLog(ctx, r.Namespace, r.Service)
	}
	return out
}

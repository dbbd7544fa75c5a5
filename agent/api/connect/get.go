package connect

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// selection is the set of objects that a Get or Watch requests.
type selection struct {
	kind   object.Kind
	ns     string
	name   string
	fields func(*state.Row) bool
	labels func(map[string]string) bool
	req    *skeinv1.GetRequest
	redact func(string) string // for the status in documents; may be nil
}

func (s *Server) selection(ctx context.Context, req *skeinv1.GetRequest) (*selection, error) {
	kind, err := s.LookupAnyKind(req.GetKind())
	if err != nil {
		return nil, err
	}
	if err := s.CheckReplicaKind(kind); err != nil {
		return nil, err
	}
	sel := &selection{kind: kind, name: backend.ObjectName(kind, req.GetName()), req: req}
	if kind.Namespaced && !req.GetAllNamespaces() {
		sel.ns = backend.NamespaceOrDefault(req.GetNamespace())
	}
	if sel.name != "" && req.GetAllNamespaces() && kind.Namespaced {
		return nil, backend.BadRequest("an object cannot be retrieved by name across all namespaces; omit -A or the name")
	}
	if sel.labels, err = object.MatchLabels(req.GetLabelSelector()); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if sel.fields, err = object.MatchFields(&kind, req.GetFieldSelector()); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if backend.MayNameOthers(kind.Name) && !isTable(req.GetFormat()) {
		sel.redact = s.Redactor(ctx)
	}
	return sel, nil
}

// matches reports whether row is selected.
func (sel *selection) matches(row *state.Row) bool {
	switch {
	case row.Key.Kind != sel.kind.Name, sel.ns != "" && row.Key.Namespace != sel.ns, sel.name != "" && row.Key.Name != sel.name:
		return false
	case sel.name == "" && object.IsBuiltin(row):
		return false
	case sel.req.GetLabelSelector() != "" && !sel.labels(object.Labels(row)):
		return false
	}
	return sel.req.GetFieldSelector() == "" || sel.fields(row)
}

// withoutCopies filters out the copies of ConfigMaps and Secrets that belong to revisions, if the
// request sets WithoutCopies and does not name an object.
func (sel *selection) withoutCopies(rows []*state.Row) []*state.Row {
	if !sel.req.GetWithoutCopies() || sel.name != "" || sel.kind.Name != object.KindConfigMap && sel.kind.Name != object.KindSecret {
		return rows
	}
	return slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return object.CopyOf(row) != "" })
}

// document renders rows in the requested format.
func (sel *selection) document(rows []*state.Row, single bool) ([]byte, error) {
	if sel.redact != nil {
		rows = slices.Clone(rows)
		for i := range rows {
			var err error
			if rows[i], err = backend.RedactRow(rows[i], sel.redact); err != nil {
				return nil, err
			}
		}
	}
	if sel.req.GetManagedFields() {
		return printer.DocumentWithManagedFields(rows, sel.req.GetFormat(), single)
	}
	return printer.Document(rows, sel.req.GetFormat(), single)
}

// Get returns one object or a list.
func (c *ClusterHandler) Get(ctx context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	sel, err := c.selection(ctx, req)
	if err != nil {
		return nil, err
	}
	age, err := c.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.GetResponse{AgeMs: age.Milliseconds(), Note: c.PartialNote()}
	if sel.kind.PodTemplate != nil || sel.kind.Name == object.KindNode {
		out.Note = cmp.Or(out.GetNote(), c.Diagnoser.SilentNodesNote())
	}
	rows, index := c.Store.List(sel.kind, sel.ns, sel.name, c.view(sel))
	if sel.kind.Name == object.KindEvent && req.GetSinceMs() > 0 {
		var note string
		if rows, note, err = c.streamServer.EventsSince(ctx, sel.ns, req.GetSinceMs(), rows, sel.matches); err != nil {
			return nil, err
		}
		out.Note = cmp.Or(out.GetNote(), note)
	}
	if rows, err = c.servedRows(ctx, req.GetKind(), rows); err != nil {
		return nil, err
	}

	out.Index = index
	if sel.name != "" && len(rows) == 0 {
		if _, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: sel.kind.Name, Namespace: sel.ns, Name: sel.name}); !ok {
			return nil, c.NotFoundNear(sel.kind, sel.ns, req.GetName())
		}
	}
	if isTable(req.GetFormat()) {
		total := len(rows)
		rows = sel.withoutCopies(rows)
		out.Copies = int32(total - len(rows))
		out.Table, err = c.table(ctx, sel, rows)
		return out, err
	}
	if rows, err = c.unsealSecrets(ctx, sel, rows); err != nil {
		return nil, err
	}
	err = c.renderer.Do(ctx, func() error {
		out.Document, err = sel.document(rows, sel.name != "")
		return err
	})
	return out, err
}

// table renders rows as a table, followed by the columns that the request adds.
func (s *Server) table(ctx context.Context, sel *selection, rows []*state.Row) (*skeinv1.Table, error) {
	table, err := s.changedTable(ctx, sel, rows)
	if err != nil {
		return nil, err
	}
	if sel.req.GetImagesAndPorts() && sel.kind.Name == object.KindPod {
		if err := s.addImagesAndPorts(ctx, table, rows); err != nil {
			return nil, err
		}
	}

	if len(sel.req.GetLabelColumns()) == 0 && !sel.req.GetShowLabels() {
		return table, nil
	}
	labelsByKey := make(map[string]map[string]string, len(rows))
	for _, row := range rows {
		labelsByKey[printer.RowKey(row.Key)] = object.Labels(row)
	}
	for _, key := range sel.req.GetLabelColumns() {
		table.Columns = append(table.Columns, strings.ToUpper(path.Base(key)))
		for _, row := range table.GetRows() {
			row.Cells = append(row.Cells, labelsByKey[row.GetKey()][key])
		}
	}
	if sel.req.GetShowLabels() {
		table.Columns = append(table.Columns, "LABELS")
		for _, row := range table.GetRows() {
			row.Cells = append(row.Cells, labels.FormatLabels(labelsByKey[row.GetKey()]))
		}
	}
	return table, nil
}

// tableOptions returns the options for rendering a table, including lookups of related objects.
func (s *Server) tableOptions(sel *selection) object.TableOptions {
	opt := object.TableOptions{
		Wide: sel.req.GetFormat() == skeinv1.Format_FORMAT_WIDE, Now: s.Cfg.Now(),
		Namespaces: sel.kind.Namespaced && sel.ns == "",
		PodsOn:     s.podsOn, RevisionSpec: s.revisionSpec, PolicyEnforced: s.policyEnforced,
	}
	if sel.kind.Name == object.KindImage {
		holders := s.imageHolders()
		opt.Holders = func(digest string) int { return holders[digest] }
	}
	return opt
}

// policyEnforced reports whether an admission policy exists and is active.
func (s *Server) policyEnforced(name string) bool {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: admissionpolicy.KindPolicy, Name: name})
	if !ok {
		return false
	}
	policy, err := object.Decode[admissionv1.ValidatingAdmissionPolicy](row)
	return err == nil && admissionpolicy.IsActive(policy) // listing policies reports the error
}

// revisionSpec returns the Pod spec of a Revision, or nil if it is missing or unreadable.
func (s *Server) revisionSpec(namespace, name string) *corev1.PodSpec {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindRevision, Namespace: namespace, Name: name})
	if !ok {
		return nil
	}
	spec, _ := object.PodSpec(row) // listing Revisions reports the error
	return spec
}

// podsOn counts the unfinished Pods on a node.
func (s *Server) podsOn(node string) (n int) {
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPod, "", object.NodeIndex(node)) {
		if !podFinished(row) {
			n++
		}
	}
	return n
}

// podFinished reports whether a Pod has succeeded or failed.
func podFinished(row *state.Row) bool {
	if !object.MayHave(row, object.HintPodFinished) {
		return false
	}
	pod, err := object.Decode[corev1.Pod](row)
	return err == nil && core.PodFinished(pod) // listing Pods reports the error
}

// imageHolders counts the nodes that hold each image, by digest.
func (s *Server) imageHolders() map[string]int {
	out := map[string]int{}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			continue // listing Nodes reports the error
		}
		for _, img := range node.Status.Images {
			for _, name := range img.Names {
				out[name]++
			}
		}
	}
	return out
}

func isTable(f skeinv1.Format) bool {
	return f == skeinv1.Format_FORMAT_UNSPECIFIED || f == skeinv1.Format_FORMAT_WIDE
}

// Watch sends the same result as Get, then every change.
func (c *ClusterHandler) Watch(ctx context.Context, req *skeinv1.GetRequest, stream skeinv1connect.ClusterServiceWatchServerStream) error {
	sel, err := c.selection(ctx, req)
	if err != nil {
		return err
	}
	ctx, cancel := c.UntilLeaderChange(ctx)
	defer cancel()
	for events, err := range c.Store.Watch(ctx, sel.kind, sel.ns, c.view(sel)) {
		if err != nil {
			return err
		}
		if err := c.sendEvents(ctx, sel, events, stream.Send); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// view returns a view of the selected rows.
func (s *Server) view(sel *selection) store.View {
	return func(row *state.Row) *state.Row {
		row = s.displayRow(row)
		if !sel.matches(row) || sel.name == "" && store.IsUnusedNamespace(row) {
			return nil
		}
		return row
	}
}

// sendEvents sends a batch of changes.
func (c *ClusterHandler) sendEvents(ctx context.Context, sel *selection, events store.Events, send func(*skeinv1.WatchResponse) error) error {
	out := &skeinv1.WatchResponse{Reset_: events.Reset, Synced: events.Synced}
	for _, row := range events.Deleted {
		out.Deleted = append(out.Deleted, row.Key.Namespace+"/"+row.Key.Name)
	}
	rows, err := c.servedRows(ctx, sel.req.GetKind(), events.Put)
	if err != nil {
		return err
	}
	if isTable(sel.req.GetFormat()) {
		if out.Table, err = c.table(ctx, sel, sel.withoutCopies(rows)); err != nil {
			return err
		}
		return send(out)
	}
	rows, err = c.unsealSecrets(ctx, sel, rows)
	if err != nil {
		return err
	}
	for _, row := range rows {
		doc, err := c.changedDocument(ctx, sel, row)
		if err != nil {
			return err
		}
		if err := send(&skeinv1.WatchResponse{Reset_: out.GetReset_(), Document: doc}); err != nil {
			return err
		}
		out.Reset_ = false
	}
	return send(out)
}

// displayRow returns a row as users see it. A Node gets labels that mark voters and the leader.
func (s *Server) displayRow(row *state.Row) *state.Row {
	if row.Key.Kind != object.KindNode {
		return s.Store.WithUsage(row)
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return row
	}
	if node.Labels == nil {
		node.Labels = map[string]string{}
	}
	delete(node.Labels, object.LabelLeader)
	if node.Name == s.Cfg.Consensus.Leader() {
		node.Labels[object.LabelLeader] = "true"
	}
	if s.NodeIsVoter(node.Name) {
		node.Labels[object.LabelVoter] = "true"
	}
	enc, err := object.Encode(node)
	if err != nil {
		return row
	}
	out := *row
	out.Body = enc.GetBody()
	return &out
}

// Describe returns a description of an object.
func (c *ClusterHandler) Describe(ctx context.Context, req *skeinv1.DescribeRequest) (*skeinv1.TextResponse, error) {
	age, err := c.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	row, kind, err := c.Row(req.GetObject())
	if err != nil {
		return nil, err
	}
	related := c.Diagnoser.Related(kind, row)
	if kind.Name == object.KindHorizontalPodAutoscaler {
		if related.Ready, err = c.readyReplicas(row); err != nil {
			return nil, fmt.Errorf("describe %s: %w", row.Key, err)
		}
	}
	served, err := c.servedRows(ctx, req.GetObject().GetKind(), []*state.Row{row})
	if err != nil { // the stored version is still useful while a conversion webhook is down
		served = []*state.Row{row}
		related.Warnings = append(related.Warnings, err.Error())
	}
	text, err := printer.Describe(c.displayRow(served[0]), related, c.Cfg.Now())
	if err != nil {
		return nil, fmt.Errorf("describe %s: %w", row.Key, err)
	}
	return &skeinv1.TextResponse{Text: text, AgeMs: age.Milliseconds(), Note: c.PartialNote()}, nil
}

// readyReplicas counts the ready Pods of the workload that an autoscaler scales.
func (s *Server) readyReplicas(autoscaler *state.Row) (int32, error) {
	a, err := object.Decode[autoscalingv2.HorizontalPodAutoscaler](autoscaler)
	if err != nil {
		return 0, err
	}
	target, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: a.Spec.ScaleTargetRef.Kind, Namespace: a.Namespace, Name: a.Spec.ScaleTargetRef.Name})
	if !ok {
		return 0, nil
	}
	pods, err := s.PodsOwnedBy(a.Namespace, target.UID)
	return autoscaling.Ready(pods), err
}

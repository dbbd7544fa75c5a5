package volumes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumedamage"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// usageTimeout limits how long a node may take to report its volume usage.
const usageTimeout = 3 * time.Second

// phaseTerminating is the phase of a volume whose claim will be deleted once no Pod uses it.
const phaseTerminating = "Terminating"

type storageHandler struct {
	*Server
	skeinv1connect.UnimplementedStorageServiceHandler
}

// ListVolumes lists volumes. It also lists claims whose volume does not exist yet or is missing
// from this cluster.
func (p *storageHandler) ListVolumes(ctx context.Context, req *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error) {
	kind, _ := object.KindNamed(object.KindPersistentVolume)
	if err := p.CheckReplicaKind(kind); err != nil {
		return nil, err
	}
	selected := func(namespace, name string) bool {
		return (req.GetNamespace() == "" || namespace == req.GetNamespace()) && (len(req.GetClaims()) == 0 || slices.Contains(req.GetClaims(), name))
	}
	out := &skeinv1.ListVolumesResponse{}
	store := p.Cfg.Consensus.Store()
	known, err := list(store, req.GetNamespace(), p.Cfg.MirrorReports)
	if err != nil {
		return nil, err
	}
	for _, info := range known {
		if selected(info.GetNamespace(), info.GetClaim()) {
			out.Volumes = append(out.Volumes, info)
		}
	}
	terminating := map[[2]string]bool{}
	growing := map[string]*corev1.PersistentVolumeClaim{} // by volume
	for _, row := range store.List(object.KindPersistentVolumeClaim, req.GetNamespace(), "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		entry := &skeinv1.VolumeInfo{
			Namespace: claim.Namespace, Claim: claim.Name, Phase: string(claim.Status.Phase), SizeBytes: claim.Spec.Resources.Requests.Storage().Value(),
		}
		_, hasVolume := store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
		if claim.Spec.VolumeName != "" && !hasVolume {
			entry.Volume = claim.Spec.VolumeName
			entry.Phase = string(corev1.ClaimLost)
			entry.Mine = storage.Provisioned(claim.Spec.VolumeName)
		}
		if !hasVolume && selected(claim.Namespace, claim.Name) {
			if mirrored, err := p.Store.Volumes().WillMirror(claim); err != nil {
				return nil, err
			} else if mirrored {
				entry.Mirror = &skeinv1.VolumeMirrorInfo{}
			}
			out.Volumes = append(out.Volumes, entry)
		}
		if storage.AwaitsResize(claim) {
			growing[claim.Spec.VolumeName] = claim
		}
		if claim.DeletionTimestamp != nil {
			terminating[[2]string{claim.Namespace, claim.Name}] = true
		}
	}
	for _, v := range out.GetVolumes() {
		if v.GetKeptUntil() == 0 && terminating[[2]string{v.GetNamespace(), v.GetClaim()}] {
			v.Phase = phaseTerminating
		}
		if claim := growing[v.GetVolume()]; claim != nil && v.GetMirror() != nil {
			v.SizeBytes = claim.Status.Capacity.Storage().Value()
			v.Mirror.Resize = resizeText(claim)
		}
	}
	slices.SortFunc(out.GetVolumes(), func(a, b *skeinv1.VolumeInfo) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetClaim(), b.GetClaim()), cmp.Compare(a.GetKeptUntil(), b.GetKeptUntil()), cmp.Compare(a.GetVolume(), b.GetVolume()))
	})
	if err := p.addPods(out.GetVolumes()); err != nil {
		return nil, err
	}
	if req.GetSnapshots() {
		if err := p.addSnapshots(ctx, out.GetVolumes()); err != nil {
			return nil, err
		}
	}
	if len(req.GetClaims()) > 0 {
		p.addDamage(ctx, out.GetVolumes())
	}
	out.Notices = append(p.addUsage(ctx, out.GetVolumes()), conversionNotices(store, out.GetVolumes())...)
	if len(req.GetClaims()) == 0 {
		out.Notices = append(out.Notices, p.unknownNotices(ctx)...)
	}
	return out, nil
}

// addDamage adds the advice on the volumes that have damaged blocks.
func (s *Server) addDamage(ctx context.Context, volumes []*skeinv1.VolumeInfo) {
	for _, info := range volumes {
		v := s.VolumeOf(info.GetNamespace(), info.GetClaim())
		if v == nil || v.Name != info.GetVolume() || info.GetMirror() == nil {
			continue
		}
		if m := s.MirrorOf(v); m != nil {
			info.Mirror.Damage = volumedamage.Advise(ctx, s.Server, v, m)
		}
	}
}

// unknownNotices refers a caller who may read the cluster's status to the volumes that it does not know.
func (p *storageHandler) unknownNotices(ctx context.Context) []string {
	count := len(p.UnknownVolumes())
	if count == 0 || !p.Allowed(ctx, authz.Action("get", authz.APIGroup, authz.ResourceStatus)) {
		return nil
	}
	return []string{fmt.Sprintf(`volumes on the nodes' disks that the cluster does not know (%d) are not listed; "skein status" shows them`, count)}
}

// resizeText explains why a claim has less than its requested size.
func resizeText(claim *corev1.PersistentVolumeClaim) string {
	if obstacle := storage.ResizeObstacle(claim); obstacle != nil {
		return obstacle.Message
	}
	return "the volume is growing to " + claim.Spec.Resources.Requests.Storage().String()
}

// conversionNotices describes the volumes whose restored or imported files cannot be copied into a
// mirrored volume. Their Pods wait until the user acts.
func conversionNotices(store *state.Store, volumes []*skeinv1.VolumeInfo) (notices []string) {
	for _, v := range volumes {
		row, ok := store.Get(state.Key{Kind: object.KindPersistentVolume, Name: v.GetVolume()})
		if !ok || v.GetMirror() != nil {
			continue
		}
		volume, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			continue // list reports it
		}
		if recorded, err := object.VolumeStateOf(store, volume); err == nil && recorded.Move.Converts() && recorded.Move.Problem != "" {
			notices = append(notices, "persistentvolumeclaim "+v.GetNamespace()+"/"+v.GetClaim()+" cannot be mirrored yet: "+recorded.Move.Problem)
		}
	}
	return notices
}

// List returns the volumes in a store. Each entry names the nodes that hold the volume's data and
// replicas, and includes the status of any of those nodes that is not ready.
func List(store *state.Store) ([]*skeinv1.VolumeInfo, error) { return list(store, "", nil) }

// list is like List, for the claims of one namespace. An empty namespace stands for all volumes.
func list(store *state.Store, namespace string, reports backend.MirrorReports) ([]*skeinv1.VolumeInfo, error) {
	var out []*skeinv1.VolumeInfo
	var volumes []*corev1.PersistentVolume
	for _, row := range store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if ref := v.Spec.ClaimRef; namespace != "" && (ref == nil || ref.Namespace != namespace) {
			continue
		}

		info, err := volumeInfo(store, v)
		if err != nil {
			return nil, err
		}
		if m := backend.DescribeMirror(store, v, reports); m != nil {
			info.Mirror = m.VolumeMirrorInfo
		}
		out = append(out, info)
		volumes = append(volumes, v)
	}
	others := replacedVolumes(volumes)
	adoptions := precedeAdoptions(volumes)
	for _, info := range out {
		info.Replaced = others[info.GetVolume()]
		info.ReplacedByAdoption = info.GetReplaced() && adoptions[info.GetVolume()]
	}
	addNodeStatus(store, out)
	return out, nil
}

// statusNoData is the node status of a volume whose node is ready but has lost the data.
const statusNoData = "no data"

func volumeInfo(store *state.Store, v *corev1.PersistentVolume) (*skeinv1.VolumeInfo, error) {
	info := &skeinv1.VolumeInfo{
		Volume: v.Name, Node: storage.VolumeNode(v), Phase: string(v.Status.Phase), StorageClass: v.Spec.StorageClassName, SizeBytes: v.Spec.Capacity.Storage().Value(),
		Mine: storage.IsManaged(v), Removing: v.DeletionTimestamp != nil, Discarded: storage.Discarded(v),
	}
	if ref := v.Spec.ClaimRef; ref != nil {
		info.Namespace = ref.Namespace
		info.Claim = ref.Name
	}
	if !v.CreationTimestamp.IsZero() {
		info.Made = v.CreationTimestamp.Unix()
	}
	if until, released := storage.KeptUntil(v); released {
		info.KeptUntil = until.Unix()
	}
	if at, unused := storage.VolumeLastUsed(v); unused {
		info.UnusedSince = at.Unix()
	}
	recorded, err := object.SharedVolumeState(store, v)
	if err != nil {
		return nil, err
	}
	info.Backup = recorded.Backup.Info()
	if !recorded.DataReplaced.IsZero() {
		info.DataReplacedUnixMs = recorded.DataReplaced.UnixMilli()
	}
	for _, c := range recorded.Replicas {
		entry := &skeinv1.VolumeCopyInfo{Node: c.Node, Bytes: c.Bytes, Problem: c.Problem}
		if !c.At.IsZero() {
			entry.At = c.At.Unix()
		}
		info.Copies = append(info.Copies, entry)
	}
	for _, a := range recorded.Quarantined {
		remains := &skeinv1.VolumeRemains{Node: a.Node, Name: a.Name, Since: a.Since.Unix()}
		if !a.Written.IsZero() {
			remains.Written = a.Written.Unix()
		}
		info.Remains = append(info.Remains, remains)
	}
	if recorded.Missing() {
		info.NodeStatus = statusNoData
	}
	if recorded.Move != nil && !recorded.Move.Converts() {
		info.MovingTo = recorded.Move.To
	}
	info.Converting = recorded.Move.Converts() || recorded.AwaitsMirror
	return info, nil
}

// addNodeStatus sets the status of each owner and replica node that is not ready.
func addNodeStatus(store *state.Store, volumes []*skeinv1.VolumeInfo) {
	status := func(name string) string {
		if name == "" {
			return ""
		}
		return backend.UnreadyStatus(store, name)
	}
	for _, v := range volumes {
		v.NodeStatus = cmp.Or(status(v.GetNode()), v.GetNodeStatus())
		for _, c := range v.GetCopies() {
			c.NodeStatus = status(c.GetNode())
		}
	}
}

// addPods lists the Pods that use each volume's claim.
func (p *storageHandler) addPods(volumes []*skeinv1.VolumeInfo) error {
	byClaim := map[[2]string]*skeinv1.VolumeInfo{}
	for _, v := range volumes {
		if v.GetKeptUntil() == 0 && v.GetClaim() != "" {
			byClaim[[2]string{v.GetNamespace(), v.GetClaim()}] = v
		}
	}
	if len(byClaim) == 0 {
		return nil
	}
	for _, row := range p.Cfg.Consensus.Store().List(object.KindPod, "", "") {
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return err
		}
		if core.PodFinished(pod) {
			continue
		}
		for _, claim := range core.Claims(pod) {
			if v := byClaim[[2]string{pod.Namespace, claim}]; v != nil {
				v.Pods = append(v.Pods, pod.Name)
			}
		}
	}
	return nil
}

// addUsage fetches each volume's usage from its node. It returns notices about nodes that do not
// respond or that may remove deleted data early.
func (p *storageHandler) addUsage(ctx context.Context, volumes []*skeinv1.VolumeInfo) (notices []string) {
	byNode := map[string]map[string]*skeinv1.VolumeInfo{}
	for _, v := range volumes {
		if !v.GetMine() || v.GetNode() == "" || v.GetNodeStatus() == "Lost" || v.GetNodeStatus() == backend.NodeRemoved {
			continue // the listing already shows that the node is unavailable
		}
		if byNode[v.GetNode()] == nil {
			byNode[v.GetNode()] = map[string]*skeinv1.VolumeInfo{}
		}
		byNode[v.GetNode()][v.GetVolume()] = v
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for node, nodeVolumes := range byNode {
		wg.Go(func() {
			usage, err := p.usageOf(ctx, node)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				notices = append(notices, fmt.Sprintf("cannot get volume usage from node %s: %s", node, p.ErrorText(ctx, err)))
				return
			}
			retained := func(v *skeinv1.VolumeInfo) bool { return v.GetKeptUntil() > 0 && !v.GetRemoving() }
			if risk := backend.DiskRetentionRisk(node, backend.UsedPercent(usage)); risk != "" && slices.ContainsFunc(slices.Collect(maps.Values(nodeVolumes)), retained) {
				notices = append(notices, "the data of deleted claims "+risk)
			}
			for _, u := range usage.GetVolumes() {
				if v := nodeVolumes[u.GetId()]; v != nil {
					v.Measured = true
					v.UsedBytes = u.GetBytes()
					v.Files = u.GetFiles()
					v.LimitBytes = u.GetLimitBytes()
				}
			}
		})
	}
	wg.Wait()
	slices.Sort(notices)
	return notices
}

func (s *Server) usageOf(ctx context.Context, node string) (*skeinv1.VolumeUsageResponse, error) {
	if node == s.Cfg.Name {
		return s.Cfg.Volumes.VolumeUsage(ctx, nil)
	}
	resp, err := s.Cfg.Peers.Storage(node).VolumeUsage(ctx, &skeinv1.VolumeUsageRequest{})
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return resp, nil
}

// RemoveVolumes deletes claims and their data.
func (p *storageHandler) RemoveVolumes(ctx context.Context, req *skeinv1.RemoveVolumesRequest) (*skeinv1.RemoveVolumesResponse, error) {
	if len(req.GetClaims()) == 0 {
		return nil, backend.BadRequest("no claim specified")
	}
	out := &skeinv1.RemoveVolumesResponse{}
	for _, name := range req.GetClaims() {
		done, err := p.Store.Volumes().RemoveVolume(ctx, p.Writer(ctx), backend.NamespaceOrDefault(req.GetNamespace()), name, req.GetNow())
		if err != nil {
			return nil, err
		}
		out.Warnings = append(out.Warnings, done.Warnings...)
		entry := &skeinv1.RemovedVolume{Claim: done.Claim, Volume: done.Volume}
		if !done.Until.IsZero() {
			entry.KeptUntil = done.Until.Unix()
			if risk := p.RetentionRisk(ctx, done.Volume); risk != "" {
				entry.AtRisk = true
				out.Warnings = append(out.Warnings, "the data of persistentvolumeclaim/"+name+" "+risk)
			}
		}
		out.Removed = append(out.Removed, entry)
	}
	return out, nil
}

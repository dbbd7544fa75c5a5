package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A group whose blocks cannot be copied (see projectClone) is copied by piping its backup into a restore.
// The source's node reads it from a snapshot that ends with the stream, or under a freeze if a volume is
// a directory.

// HasData reports whether a claim has data that skein can copy.
func (s *Server) HasData(namespace, claim string) (bool, error) {
	h, err := s.claimAndVolume(namespace, claim)
	if err != nil || h.volume == nil || !storage.IsManaged(h.volume) {
		return false, err
	}
	if !storage.OwnershipOf(h.volume).New {
		return true, nil
	}

	pods, err := s.Pods(namespace, object.NodeIndex(storage.VolumeNode(h.volume)), nil)

	return slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return core.StartedWith(p, claim) }), err
}

// CopyClaims gives claims of a copy the data of its source: first all whose blocks can be copied, and then
// one consistency group at a time. The claims that it has completed stay if a later group fails. It must
// run on the leader, and the caller must have authorized the request.
func (s *Server) CopyClaims(
	ctx context.Context, record *cluster.ProjectCopy, claims []*skeinv1.CopiedClaim, progress *CopyProgress,
) (*skeinv1.FillProjectCopyResponse, error) {
	var groups []*groupCopy
	for rest := claims; len(rest) > 0; {
		group, err := s.newGroupCopy(record, rest)
		if err != nil {
			return nil, err
		}

		groups = append(groups, group)
		rest = slices.DeleteFunc(slices.Clone(rest), func(c *skeinv1.CopiedClaim) bool { return slices.Contains(group.claims, c) })
	}

	out := &skeinv1.FillProjectCopyResponse{}
	clone := &projectClone{Server: s, record: record, progress: progress}
	groups, err := clone.run(ctx, groups, out)
	if err != nil {
		return nil, err
	}

	for _, group := range groups {
		// The source may have moved while the earlier groups were copied.
		_, group.main, err = s.sourceVolume(record.Source, group.claims[len(group.claims)-1].GetFrom())
		if err != nil {
			return nil, err
		}

		group.progress = progress
		if err := group.run(ctx, out); err != nil {
			return nil, err
		}
	}

	return out, nil
}

// AwaitCopiedClaims waits until the filled claims that are to be mirrored have their mirrored volumes.
// It adds a warning to filled for each that cannot get one now.
func (s *Server) AwaitCopiedClaims(ctx context.Context, project string, filled *skeinv1.FillProjectCopyResponse) error {
	for _, c := range filled.GetClaims() {
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: project, Name: c.GetClaim()}
		if err := s.awaitRestoredMirror(ctx, key); err != nil {
			return err
		}

		v := s.VolumeOf(project, key.Name)
		if v == nil {
			continue
		}
		if recorded := s.VolumeState(v); recorded.AwaitsMirror && recorded.Move.Converts() {
			filled.Warnings = append(filled.Warnings, "the Pods of persistentvolumeclaim/"+key.Name+" wait until it is mirrored: "+recorded.Move.Problem)
		}
	}

	return nil
}

// A groupCopy copies the volumes of one consistency group from a single point in time.
type groupCopy struct {
	*Server

	// claims, sources and restore.Volumes are in the order of the archive, which ends with its main
	// member.
	claims  []*skeinv1.CopiedClaim
	sources []*skeinv1.BackupSource
	main    *corev1.PersistentVolume
	restore volumeops.Restore

	progress *CopyProgress
	room     int64           // bytes that the node may still use for the group
	mirrored map[string]bool // by claim
}

// newGroupCopy returns the copy of claims[0] and of the other claims of its source's group.
func (s *Server) newGroupCopy(record *cluster.ProjectCopy, claims []*skeinv1.CopiedClaim) (*groupCopy, error) {
	first := claims[0]
	main, volume, err := s.sourceVolume(record.Source, first.GetFrom())
	if err != nil {
		return nil, err
	}
	if err := s.checkNodeAvailable(storage.VolumeNode(volume), first.GetFrom()); err != nil {
		return nil, err
	}

	others, names, err := s.otherSources(volume)
	if err != nil {
		return nil, err
	}

	g := &groupCopy{Server: s, main: volume, restore: volumeops.Restore{Namespace: record.Name, Cluster: s.Cfg.Cluster.ID}}
	// This is the claims' first data. The client has already named the Jobs that will run on it, and
	// the next apply would run them again if it counted as replaced.
	g.restore.CurrentData = true

	add := func(c *skeinv1.CopiedClaim, source *skeinv1.BackupSource) {
		g.claims = append(g.claims, c)
		g.sources = append(g.sources, source)
		// Without the fields from the backup, the restore follows the copy's claim, and cannot create one.
		g.restore.Volumes = append(g.restore.Volumes, volumeops.RestoredVolume{Claim: c.GetClaim(), ID: "pvc-" + s.Cfg.UID(), Thin: true})
	}
	for i, name := range names {
		if at := slices.IndexFunc(claims, func(c *skeinv1.CopiedClaim) bool { return c.GetFrom() == name }); at >= 0 {
			add(claims[at], others[i])
		}
	}
	add(first, main)

	for _, c := range g.claims {
		h, err := s.claimAndVolume(record.Name, c.GetClaim())
		if err != nil {
			return nil, err
		}
		if h.claim == nil {
			return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: record.Name, Name: c.GetClaim()})
		}
	}

	return g, nil
}

// run copies the group, and adds the results to out. One transaction binds all of its claims.
func (g *groupCopy) run(ctx context.Context, out *skeinv1.FillProjectCopyResponse) error {
	if _, err := g.Store.Volumes().CheckRestore(g.restore); err != nil {
		return err
	}

	placement, err := g.place(ctx)
	if err != nil {
		return err
	}
	defer placement.Release()

	if err := g.Store.Previews().UpdateCopy(ctx, g.restore.Namespace, g.recordPending); err != nil {
		return err
	}

	filled, notices, err := g.transfer(ctx)
	if err == nil {
		err = g.bind(ctx, placement)
	}
	if err != nil {
		// All volumes stay pending, because the node may yet complete the one that it was writing.
		g.restore.Volumes = g.restore.Volumes[:filled]
		g.discard(ctx, g.restore)
		return err
	}

	out.Warnings = append(out.Warnings, notices...)
	g.describe(out)

	return g.Store.Previews().UpdateCopy(ctx, g.restore.Namespace, g.recordFilled)
}

// describe adds the group's claims to out.
func (g *groupCopy) describe(out *skeinv1.FillProjectCopyResponse) {
	for i, c := range g.claims {
		out.Claims = append(out.Claims, &skeinv1.FilledClaim{Claim: c.GetClaim(), From: c.GetFrom(), Node: g.restore.Node, Bytes: g.restore.Volumes[i].Bytes})
	}
}

func (g *groupCopy) recordPending(record *cluster.ProjectCopy) bool {
	for _, v := range g.restore.Volumes {
		record.Pending = append(record.Pending, cluster.PendingVolume{Claim: v.Claim, ID: v.ID, Node: g.restore.Node})
	}

	return true
}

func (g *groupCopy) forgetPending(record *cluster.ProjectCopy) bool {
	for _, v := range g.restore.Volumes {
		record.Pending = slices.DeleteFunc(record.Pending, func(p cluster.PendingVolume) bool { return p.ID == v.ID })
	}

	return true
}

func (g *groupCopy) recordFilled(record *cluster.ProjectCopy) bool {
	g.forgetPending(record)
	for _, v := range g.restore.Volumes {
		record.Unfilled = slices.DeleteFunc(record.Unfilled, func(claim string) bool { return claim == v.Claim })
	}

	return true
}

// place chooses the node, and checks its room against the last measurement of the sources.
func (g *groupCopy) place(ctx context.Context) (none backend.RestorePlacement, err error) {
	placement, err := g.placeOn(ctx, "")
	if err != nil {
		return none, err
	}
	if err := g.checkRoom(ctx, placement); err != nil {
		placement.Release()
		return none, err
	}

	return placement, nil
}

// placeOn places the group on a node. If node is empty, the claims or the leader choose it.
func (g *groupCopy) placeOn(ctx context.Context, node string) (none backend.RestorePlacement, err error) {
	usage, err := g.diskUsage(ctx, storage.VolumeNode(g.main))
	if err != nil {
		return none, err
	}

	sizes := make([]restoreSource, len(g.claims))
	for i, c := range g.claims {
		bytes := int64(1) // 0 would mean that the size is unknown
		for _, v := range usage.GetVolumes() {
			if v.GetId() == g.sources[i].GetVolume() {
				bytes = max(bytes, v.GetBytes())
			}
		}

		node = cmp.Or(node, c.GetNode())
		sizes[i] = restoreSource{claim: c.GetClaim(), size: bytes}
		g.restore.Volumes[i].Bytes = bytes
	}

	placement, err := g.placeRestore(ctx, g.restore, node, sizes)
	if err != nil {
		return none, err
	}
	g.restore.Node = placement.Node

	return placement, nil
}

// checkRoom sets g.room. A copy stays below the disk usage at which its own volumes stop growing.
func (g *groupCopy) checkRoom(ctx context.Context, placement backend.RestorePlacement) error {
	if placement.NoRoom != "" {
		return noRoomForCopy(placement.NoRoom)
	}

	needs, err := g.Store.Volumes().RestoreNeeds(g.restore)
	if err != nil {
		return err
	}
	usage, err := g.diskUsage(ctx, placement.Node)
	if err != nil {
		return err
	}

	g.room = max(0, usage.GetFreeBytes()-headroom.ForPreviews(usage.GetDiskBytes()))
	g.mirrored = map[string]bool{}

	var needed int64
	for _, v := range g.restore.Volumes {
		g.mirrored[v.Claim] = needs.Images[v.Claim] > 0
		needed += v.Bytes * g.timesStored(v.Claim)
	}
	if needed > g.room {
		return noRoomForCopy(fmt.Sprintf("node %s has %s of disk space left for copies, but the data needs %s",
			placement.Node, bytesize.BinaryFloor(g.room), bytesize.Binary(needed)))
	}

	return nil
}

// timesStored returns how often a claim's data is on the node at the same time. The files of a mirrored
// volume arrive in a directory first.
func (g *groupCopy) timesStored(claim string) int64 {
	if g.mirrored[claim] {
		return 2
	}

	return 1
}

func noRoomForCopy(problem string) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed,
		`free up disk space or add a node, and run the command again; "skein status" lists the existing copies`, "no room for the copy: %s", problem)
}

func (s *Server) diskUsage(ctx context.Context, node string) (*skeinv1.VolumeUsageResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	if node == s.Cfg.Name {
		return s.Cfg.Volumes.VolumeUsage(ctx, nil)
	}

	usage, err := s.Cfg.Peers.Storage(node).VolumeUsage(ctx, &skeinv1.VolumeUsageRequest{})
	if err != nil {
		return nil, s.Unreachable(node, err)
	}

	return usage, nil
}

// transfer creates the volumes on their node, and returns how many of them exist. Their content is
// valid only if it succeeds, because the source detects a failed snapshot at the end.
func (g *groupCopy) transfer(ctx context.Context) (filled int, notices []string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	last := len(g.sources) - 1
	request := &skeinv1.ArchiveVolumeRequest{Source: g.sources[last], Others: g.sources[:last]}
	reader, writer := io.Pipe()

	var saved *skeinv1.SavedVolume
	var saveErr error
	done := make(chan struct{})
	go func() {
		saved, saveErr = g.archiveLive(ctx, g.main, request, writer)
		close(done)                        // first, so that a failed read finds the cause
		_ = writer.CloseWithError(saveErr) // always nil
	}()

	counter := &archiveCounter{group: g}
	for _, v := range g.restore.Volumes {
		counter.total += v.Bytes
	}
	filled, notices, err = g.fill(ctx, io.TeeReader(reader, counter))
	g.progress.set(g, counter.total, counter.total)

	select {
	case <-done:
		err = cmp.Or(saveErr, err)
	default: // fill has failed on its own
		cancel()
		_ = reader.Close() // always nil
		<-done
	}
	if err != nil {
		return filled, nil, err
	}

	notices = append(notices, saved.GetNotices()...)
	if saved.GetUnfrozen() {
		notices = append(notices, "the source's Pods could not be paused, so the files of "+g.claims[last].GetFrom()+" may be from different times")
	}

	return filled, notices, nil
}

// fill creates the volumes from an archive, which it reads to the end.
func (g *groupCopy) fill(ctx context.Context, archive io.Reader) (filled int, notices []string, err error) {
	file, err := grouparchive.NewReader(archive)
	if err != nil {
		return 0, nil, backupError(err)
	}

	members := file.Members()
	if len(members) != len(g.sources) {
		return 0, nil, errors.New("the source's node has not sent all volumes of the group")
	}

	for i, member := range members {
		if i < len(file.Others) && member.Claim != g.sources[i].GetClaim() {
			return i, nil, fmt.Errorf("the source's node has sent %s instead of %s", member.Claim, g.sources[i].GetClaim())
		}

		part, err := file.Open(member)
		if err != nil {
			return i, nil, backupError(err)
		}

		v := &g.restore.Volumes[i]
		times := g.timesStored(v.Claim)
		start := &skeinv1.FillVolumeStart{Volume: v.ID, Archives: 1, MaxBytes: max(1, g.room/times), Paced: true}
		result, err := g.fillOn(ctx, g.restore.Node, start, []io.Reader{part})
		if err != nil {
			return i, nil, err
		}

		v.Bytes = result.GetBytes()
		g.room -= v.Bytes * times
		notices = append(notices, result.GetNotices()...)
	}

	_, err = io.Copy(io.Discard, archive)

	return len(members), notices, err
}

func (g *groupCopy) bind(ctx context.Context, placement backend.RestorePlacement) error {
	if err := g.reserveImages(ctx, &g.restore, placement); err != nil {
		return err
	}
	if g.restore.NoRoom != "" {
		return noRoomForCopy(g.restore.NoRoom)
	}

	_, err := g.Store.Volumes().BindRestored(ctx, g.restore)

	return err
}

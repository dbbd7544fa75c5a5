package clusterbackups

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"hash"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// chunkSize is the maximum size of the data in one message, in bytes.
const chunkSize = 256 << 10

type exportMessage = skeinv1.ExportClusterResponse

// An export sends the parts of one backup. It reports the data that it cannot read, and continues.
type export struct {
	*Server
	namespace string       // empty for the whole cluster
	exclude   []string     // the patterns of the host's files to leave out
	pauses    *pausePolicy // nil unless the backup is scheduled

	key   *blocks.Key
	known blocks.Index[struct{}] // the blocks that the receiver has

	receiver func(*exportMessage) error // must not retain a message's data
	sendErr  error                      // the receiver's first error
	inPart   bool

	inv *inventory
}

func (e *export) run(ctx context.Context) (err error) {
	if !e.IsVoter() {
		return refuse("try again, or connect to a voter with --server", "node %s is not a voter, so it stores only some of the cluster's objects", e.Cfg.Name)
	}
	e.inv, err = e.takeInventory(ctx, e.namespace)
	if err != nil {
		return err
	}
	if err := e.inv.handleIrreversible(e.namespace); err != nil {
		return err
	}
	if e.Cfg.Consensus.Leader() == "" {
		e.inv.warn("the cluster has no leader; the backup contains the objects as node %s last received them", e.Cfg.Name)
	}

	if err := e.sendObjects(); err != nil {
		return err
	}
	if err := e.sendData(ctx); err != nil {
		return err
	}
	for _, text := range e.inv.warnings {
		if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Warning{Warning: text}}); err != nil {
			return err
		}
	}
	return e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Done{Done: true}})
}

// send remembers the receiver's error, because a failed part does not reveal which side has failed.
func (e *export) send(m *exportMessage) error {
	if e.sendErr != nil {
		return e.sendErr
	}

	if m.GetBlocks() == nil {
		e.inPart = m.GetPart() != nil
	}
	e.sendErr = e.receiver(m)
	return e.sendErr
}

// notify sends the reason for a pause of the export.
func (e *export) notify(reason string) error {
	return e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Waiting{Waiting: reason}})
}

// abortPart ends a part that has failed. It returns an error if the export cannot continue.
func (e *export) abortPart(ctx context.Context) error {
	if err := cmp.Or(ctx.Err(), e.sendErr); err != nil || !e.inPart {
		return err
	}
	return e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartAbort{PartAbort: true}})
}

// sendObjects starts the export, and sends its first part.
func (e *export) sendObjects() (err error) {
	start := &skeinv1.ExportStart{ClusterId: e.Cfg.Cluster.ID, Version: e.Cfg.Versions.GetVersion(), HostPaths: e.inv.hostPaths}
	start.RestoredFrom, err = e.restoredFrom(e.namespace)
	if err != nil {
		return err
	}
	if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Start{Start: start}}); err != nil {
		return err
	}

	part := &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS}
	if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Part{Part: part}}); err != nil {
		return err
	}
	chunks := &chunkWriter{send: e.send, sum: sha256.New()}
	w := bufio.NewWriterSize(chunks, chunkSize)
	if err := e.inv.objects.write(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	end := &skeinv1.ExportPartEnd{Sha256: chunks.sum.Sum(nil)}
	return e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}})
}

// sendGroup sends a claim's consistency group, and adds its claims to inv.saved.
func (e *export) sendGroup(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	read, err := e.planRead(ctx, e.inv, claim, e.notify)
	if err != nil || read.empty {
		return err
	}

	ctx, meter := backupsource.WithMeter(ctx)
	return e.sendRead(read, meter, func(sink blocks.Sink) (*skeinv1.SavedVolume, error) {
		return e.Projects.WriteBlocks(ctx, read.Group, e.key, sink)
	})
}

// sendRead sends the archive that write produces as the part for a consistency group.
func (e *export) sendRead(read *groupRead, meter *backupsource.Meter, write func(blocks.Sink) (*skeinv1.SavedVolume, error)) error {
	var saved *skeinv1.SavedVolume
	part := &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES}
	err := e.sendPart(part, meter, func(sink blocks.Sink, end *skeinv1.ExportPartEnd) (err error) {
		saved, err = write(sink)
		if err != nil {
			return err
		}
		describeGroup(end, read.Group, saved)
		return read.check(saved)
	})
	if err != nil {
		return err
	}

	e.inv.markSaved(read.Group, saved)
	return nil
}

// describeGroup completes the end of a consistency group's part.
func describeGroup(end *skeinv1.ExportPartEnd, group backupsource.Group, saved *skeinv1.SavedVolume) {
	end.Namespace = group.Namespace
	end.Claims = savedClaims(group, saved)
	end.Unfrozen = saved.GetUnfrozen()
	end.Damaged = saved.GetDamaged()
}

// markSaved records that a consistency group has been exported.
func (inv *inventory) markSaved(group backupsource.Group, saved *skeinv1.SavedVolume) {
	for _, name := range savedClaims(group, saved) {
		inv.saved[claimKey(group.Namespace, name)] = true
	}

	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: group.Namespace, Name: group.Claim}}
	for _, notice := range saved.GetNotices() {
		inv.warn("%s: %s", describe(claim), notice)
	}
}

func (e *export) sendImage(ctx context.Context, img *imageLayout) error {
	ctx, meter := backupsource.WithMeter(ctx)
	meter.Expect(img.spec.Size)
	part := &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE, Image: img.spec.Reference}
	return e.sendPart(part, meter, func(sink blocks.Sink, _ *skeinv1.ExportPartEnd) error {
		return e.writeImageBlocks(ctx, img, e.key, sink)
	})
}

// savedClaims returns the names of the claims in an archive, the main one first.
func savedClaims(group backupsource.Group, saved *skeinv1.SavedVolume) []string {
	names := []string{group.Claim}
	for _, other := range saved.GetOthers() {
		names = append(names, strings.TrimPrefix(other.GetClaim(), group.Namespace+"/"))
	}
	return names
}

type chunkWriter struct {
	send func(*exportMessage) error
	sum  hash.Hash
}

func (c *chunkWriter) Write(b []byte) (int, error) {
	c.sum.Write(b)
	for chunk := range slices.Chunk(b, chunkSize) {
		if err := c.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: chunk}}); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

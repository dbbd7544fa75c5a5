package handover

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/project/depgraph"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Cluster is skein's side of a Move.
type Cluster interface {
	// Record stores the journals in one transaction, and returns once the node honors them.
	Record(ctx context.Context, projects ...*dockerproject.Project) error
	// UpdatedService returns a service whose image is not that of any of its recorded containers, or "".
	UpdatedService(ctx context.Context, p *dockerproject.Project) (string, error)
	// ReplacedClaim returns a claim that no longer has the directory that the move has given it, or "".
	ReplacedClaim(ctx context.Context, p *dockerproject.Project) (string, error)
	// StopPods returns the containers with data that were killed, as far as the nodes have reported them.
	StopPods(ctx context.Context, namespace string) (killed []string, err error)
	// Transfer performs a step on the local volumes of a project. Each call of progress has one argument set.
	Transfer(ctx context.Context, namespace string, step dockerproject.Step, progress func(copied int64, notice string)) error
	// ReadVolume writes a claim's files into an empty directory.
	ReadVolume(ctx context.Context, namespace, claim, dir string, progress func(done, total int64)) error
	// ReplaceVolume replaces a claim's files with those at the volume's path.
	ReplaceVolume(ctx context.Context, namespace string, v dockerproject.Volume, progress func(done, total int64)) error
	// Networks returns the records from Docker of a project's networks.
	Networks(ctx context.Context, namespace string) ([]composenet.Docker, error)
	// Delete deletes a project's objects and its placement, but no claim.
	Delete(ctx context.Context, namespace string) error
}

// NewCluster returns the Cluster behind a client.
func NewCluster(opt *options.Options, cluster *client.Cluster) Cluster {
	session := *opt.Session
	session.Stdout = io.Discard // the lines about deleted objects
	quiet := *opt
	quiet.Session = &session
	quiet.Results.Wait.Quiet = true
	quiet.Results.Wait.Disabled = false
	return &remote{opt: &quiet, cluster: cluster}
}

type remote struct {
	opt     *options.Options
	cluster *client.Cluster
}

func (r *remote) Record(ctx context.Context, projects ...*dockerproject.Project) error {
	return dockerjournal.Put(ctx, r.cluster, projects...)
}

func (r *remote) StopPods(ctx context.Context, namespace string) (killed []string, _ error) {
	cluster := In(r.cluster, namespace)
	if err := lifecycle.StopRelease(ctx, cluster); err != nil {
		return nil, err
	}
	order, err := lifecycle.Dependencies(ctx, cluster)
	if err != nil {
		return nil, err
	}
	// A Pod of "skein run" may lack the project's labels.
	pods, err := live.List[corev1.Pod](ctx, cluster, "pods", "")
	if err != nil {
		return nil, err
	}
	pods = slices.DeleteFunc(pods, live.IsFinished)

	watch := lifecycle.WatchKills(ctx, cluster)
	for _, step := range podSteps(order.Graph(), pods) {
		if err := lifecycle.DeleteAll(ctx, r.opt, cluster, step); err != nil {
			return nil, err
		}
	}

	for _, kill := range watch.Kills(ctx) {
		killed = append(killed, "pod/"+kill.Pod)
	}
	slices.Sort(killed)
	return slices.Compact(killed), nil
}

func podSteps(graph depgraph.Graph, pods []corev1.Pod) (steps [][]*skeinv1.ObjectRef) {
	withData := map[string]bool{}
	refs := map[string][]*skeinv1.ObjectRef{}
	for _, pod := range pods {
		app := pod.Labels["app"]
		withData[app] = withData[app] || live.WritesData(&pod)
		refs[app] = append(refs[app], live.PodRef(&pod))
	}

	for _, apps := range stopOrder(graph, withData) {
		var step []*skeinv1.ObjectRef
		for _, app := range apps {
			step = append(step, refs[app]...)
		}
		steps = append(steps, step)
	}
	return steps
}

func (r *remote) ReadVolume(ctx context.Context, namespace, claim, dir string, progress func(done, total int64)) error {
	return r.cluster.Repeat(ctx, func(ctx context.Context) error {
		if err := volumeswap.Empty(dir); err != nil { // of an earlier attempt
			return err
		}
		return r.readVolume(ctx, &skeinv1.SaveVolumeRequest{Namespace: namespace, Claim: claim}, dir, progress)
	})
}

func (r *remote) readVolume(ctx context.Context, req *skeinv1.SaveVolumeRequest, dir string, progress func(done, total int64)) error {
	stream, err := r.cluster.SaveVolume(ctx, req)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed

	sum := sha256.New()
	var saved *skeinv1.SavedVolume
	archive := &chunkReader{next: func() ([]byte, error) {
		if saved != nil {
			return nil, io.EOF
		}
		msg, err := stream.Receive()
		if msg.GetBytesRead() > 0 {
			progress(msg.GetBytesRead(), msg.GetBytesTotal())
		}
		sum.Write(msg.GetChunk())
		saved = msg.GetSaved()
		return msg.GetChunk(), err
	}}
	warn := func(text string) { r.opt.Session.Warn([]string{"volume " + req.GetClaim() + ": " + text}) }
	if err := archive.errOr(volumeswap.Unpack(archive, dir, warn)); err != nil {
		return err
	}

	if !bytes.Equal(saved.GetSha256(), sum.Sum(nil)) {
		return errors.New("the transfer is incomplete or damaged")
	}
	if err := checkIntact(req, saved); err != nil {
		return err
	}
	for _, notice := range relevantNotices(saved) {
		warn(notice)
	}
	return nil
}

// checkIntact refuses damaged data, which would pass for good data in a volume of Docker's.
func checkIntact(req *skeinv1.SaveVolumeRequest, saved *skeinv1.SavedVolume) error {
	damaged := saved.GetDamaged()
	if len(damaged) == 0 {
		return nil
	}
	report := damage.ReportOf(damaged[0].GetReport())
	return clierr.Failed(damage.Hint(req.GetNamespace(), req.GetClaim()), "volume %s has %s", req.GetClaim(), report.Detail())
}

// relevantNotices omits the warning that the other claims of the group were not saved at the same time.
// No Pod writes to them during a move. The server appends it before that of an unfrozen read.
func relevantNotices(saved *skeinv1.SavedVolume) []string {
	notices := slices.Clone(saved.GetNotices())
	i := len(notices) - 1
	if saved.GetUnfrozen() {
		i--
	}
	if len(saved.GetGroup()) < 2 || i < 0 {
		return notices
	}
	return slices.Delete(notices, i, i+1)
}

func (r *remote) ReplaceVolume(ctx context.Context, namespace string, v dockerproject.Volume, progress func(done, total int64)) error {
	start := &skeinv1.RestoreVolumeStart{
		Namespace: namespace, Claim: v.Claim, Replace: true, WaitMs: -1, NodeIsOff: new(false), CurrentData: v.Name == "",
	}
	fill := func(ctx context.Context, w *volumearchive.Writer) error {
		if v.File {
			return volumesource.CopyFile(w, v.Path)
		}
		return volumesource.CopyDir(ctx, w, v.Path, progress)
	}

	return r.cluster.Repeat(ctx, func(ctx context.Context) error {
		// With the name of its claim, the node can write a mirrored volume without a second copy.
		about := volumearchive.About{Claim: namespace + "/" + v.Claim, Moment: r.opt.Session.Now()}
		_, err := upload.Volume{Cluster: r.cluster, Start: start}.FromFiles(ctx, about, fill)
		if upload.IsSourceError(err) {
			return clierr.Failed("", "%s", clierr.From(err).Message) // its hints are for "volume import"
		}
		return err
	})
}

func (r *remote) Delete(ctx context.Context, namespace string) error {
	cluster := In(r.cluster, namespace)
	objects, err := lifecycle.Objects(ctx, cluster)
	if err != nil {
		return err
	}
	if len(objects) > 0 { // no Pod runs, so the order does not matter
		if err := lifecycle.DeleteAll(ctx, r.opt, cluster, objects); err != nil {
			return err
		}
	}

	// A later move in would otherwise mount the stale claims of converted directories.
	return lifecycle.DeleteAll(ctx, r.opt, cluster, []*skeinv1.ObjectRef{{Kind: "projectplacements", Namespace: namespace, Name: "project"}})
}

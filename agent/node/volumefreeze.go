package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/container"
)

// ErrVolumeTaken says that a Pod has begun to use a volume while its last changes were read.
var ErrVolumeTaken = errors.New("a Pod has begun to use it meanwhile")

// volumePods returns the Pods of this node that use any of the volumes, sorted by name.
func (n *Node) volumePods(ids ...string) ([]*corev1.Pod, error) {
	var out []*corev1.Pod
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(ids, func(id string) bool { return core.UsesVolume(pod, id) }) {
			out = append(out, pod)
		}
	}
	slices.SortFunc(out, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return out, nil
}

// VolumeImages are those of the Pods that use a volume: the digest by the reference, "" where a Pod
// runs what the reference means.
func (n *Node) VolumeImages(id string) (map[string]string, error) {
	pods, err := n.volumePods(id)
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for _, pod := range pods {
		if finished(pod) {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			out[c.Image] = object.PinnedImage(pod, c.Name)
		}
	}
	return out, nil
}

// volumeUsers lists the Pods of which containers run that may write to a volume, by uid. One
// that the cluster has forgotten may have any volume.
func (n *Node) volumeUsers(ctx context.Context, ids ...string) ([]string, error) {
	have, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return nil, err
	}
	other := map[string]bool{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		other[row.UID] = true
	}
	users, err := n.volumePods(ids...)
	if err != nil {
		return nil, err
	}
	for _, pod := range users {
		delete(other, string(pod.UID))
	}
	var out []string
	for _, s := range have {
		if s.State == container.Running && !other[s.ID.Pod] && !slices.Contains(out, s.ID.Pod) {
			out = append(out, s.ID.Pod)
		}
	}
	return out, nil
}

// VolumeUsed tells whether a Pod here has a volume, or may start with it.
func (n *Node) VolumeUsed(ctx context.Context, id string) (bool, error) {
	pods, err := n.volumePods(id)
	if err != nil || slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return !finished(p) && !n.isEmptied(p.UID) }) {
		return true, err
	}
	if n.startsWith(id) {
		return true, nil
	}
	users, err := n.volumeUsers(ctx, id)
	return len(users) > 0, err
}

// VolumesFreed receives when the containers of a Pod that goes are gone, so that VolumeUsed may answer
// differently. It has one listener.
func (n *Node) VolumesFreed() <-chan struct{} { return n.emptied.C() }

// isEmptied tells whether a Pod has no container any more, and gets none, though the cluster has not
// forgotten it yet.
func (n *Node) isEmptied(uid types.UID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	w := n.workers[uid]
	return w != nil && w.emptied.Load()
}

// startsWith tells whether a Pod with a volume is still seen to here. One that was deleted before it
// ran may be on its way into a container.
func (n *Node) startsWith(id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers {
		if pod := w.seen.Load(); pod != nil && !finished(pod) && !w.emptied.Load() && core.UsesVolume(pod, id) {
			return true
		}
	}
	return false
}

// FreezeVolumes pauses all Pods that use any of the volumes, calls work, and resumes them, at the
// latest after most. It fails if another Pod starts to use one of the volumes meanwhile.
func (n *Node) FreezeVolumes(ctx context.Context, ids []string, most time.Duration, work func(context.Context) error) error {
	users, err := n.volumeUsers(ctx, ids...)
	if err != nil {
		return err
	}
	if len(users) == 0 {
		err = work(ctx)
	} else {
		n.noteFrozen(users, time.Now().Add(most))
		err = n.cfg.Driver.Freeze(ctx, users, most, work)
		n.noteFrozen(users, time.Now())
	}
	if err != nil {
		return err
	}
	now, err := n.volumeUsers(ctx, ids...)
	if err == nil && slices.ContainsFunc(now, func(uid string) bool { return !slices.Contains(users, uid) }) {
		return ErrVolumeTaken
	}
	return err
}

// noteFrozen has the probes of Pods forgive what failed before a time.
func (n *Node) noteFrozen(pods []string, until time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, uid := range pods {
		if w := n.workers[types.UID(uid)]; w != nil {
			w.frozen.Store(&until)
		}
	}
}

// stoodStill tells whether a Pod was frozen at a time, or after it.
func (w *podWorker) stoodStill(since time.Time) bool {
	until := w.frozen.Load()
	return until != nil && !since.After(*until)
}

// LockVolumes waits until no other caller holds any of the volumes. unlock may be called twice.
func (n *Node) LockVolumes(ctx context.Context, ids []string) (unlock func(), err error) {
	return n.hookLocks.Lock(ctx, ids)
}

// hookPatience is how long a command before or after a copy may take: it may dump a database.
const hookPatience = 30 * time.Minute

// VolumeHook runs the command in an annotation for each volume: in the first running Pod that uses
// the volume and has the annotation, in its first container that mounts the volume. A Pod with
// several of the volumes runs it once. VolumeHook reports whether there was a command.
func (n *Node) VolumeHook(ctx context.Context, ids []string, annotation string) (ran bool, err error) {
	pods, err := n.volumePods(ids...)
	if err != nil {
		return false, err
	}
	var errs []error
	for _, pod := range pods {
		text, given := pod.Annotations[annotation]
		name := mountingContainer(pod, ids)
		if !given || name == "" || finished(pod) || pod.DeletionTimestamp != nil {
			continue
		}
		if _, err := n.runningIn(string(pod.UID), name); errors.Is(err, container.ErrNotFound) {
			continue // it is about to start, or in backoff
		}
		if annotation == storage.AnnotationBeforeCopy {
			n.records.markAfterCopy(pods)
		}
		args, err := storage.CopyCommand(text)
		if err == nil {
			err = n.runHook(ctx, pod, name, args)
		}
		ran, errs = true, append(errs, err)
		ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return core.UsesVolume(pod, id) })
	}
	if annotation == storage.AnnotationAfterCopy && ctx.Err() == nil {
		for _, pod := range pods {
			n.records.unmarkAfterCopy(pod.UID)
		}
	}
	return ran, errors.Join(errs...)
}

func (n *Node) runHook(ctx context.Context, pod *corev1.Pod, name string, args []string) error {
	ctx, cancel := context.WithTimeout(ctx, hookPatience)
	defer cancel()
	var out tail
	code, err := n.PodExec(ctx, string(pod.UID), name, container.ExecSpec{Args: args, Stdout: &out, Stderr: &out})
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return context.Cause(ctx)
	case ctx.Err() != nil:
		return fmt.Errorf("the command in pod/%s has not ended within %v", pod.Name, hookPatience)
	case err != nil:
		return fmt.Errorf("the command in pod/%s: %w", pod.Name, err)
	case code != 0:
		return fmt.Errorf("the command in pod/%s ended with %d: %s", pod.Name, code, out.last())
	}
	return nil
}

// mountingContainer returns the first container of a Pod that mounts any of the volumes.
func mountingContainer(pod *corev1.Pod, ids []string) string {
	names := map[string]bool{}
	for i := range pod.Spec.Volumes {
		if claim := core.ClaimOf(pod, &pod.Spec.Volumes[i]); claim != "" {
			v, err := core.PodVolumeOf(pod, claim)
			names[pod.Spec.Volumes[i].Name] = err == nil && slices.Contains(ids, v.ID)
		}
	}
	for _, m := range containerspec.MembersOf(pod) {
		if m.Role != containerspec.RoleInit && slices.ContainsFunc(m.VolumeMounts, func(v corev1.VolumeMount) bool { return names[v.Name] }) {
			return m.Name
		}
	}
	return ""
}

// maxTail is how much is kept of what a command has written, in bytes.
const maxTail = 512

// A tail keeps the end of what is written to it, by both streams of a program at once. It embeds no
// Buffer: io.Copy would read into that, over what the other stream writes.
type tail struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text.Write(p[max(0, len(p)-maxTail):])
	t.text.Next(max(0, t.text.Len()-maxTail))
	return len(p), nil
}

// last returns the last line.
func (t *tail) last() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	lines := strings.Split(strings.TrimSpace(strings.ToValidUTF8(t.text.String(), "?")), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}

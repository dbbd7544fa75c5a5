package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/mountopts"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// Volumes creates the directories that Pods mount. volume.Store implements it. All methods are
// idempotent.
type Volumes interface {
	Empty(pod, name string, e volume.Empty) (string, error)
	Files(pod, name string, files []volume.File, owner volume.Owner) (string, error)
	Sub(pod, container string, number int, volume, sub string) (string, error)
	Host(pod, container string, number int, path string, kind volume.HostType, sub string) (string, error)
	// Persistent mounts a persistent volume.
	Persistent(ctx context.Context, pod, container string, number int, v volume.Persistent, sub string) (string, error)
	// Manual mounts a manually provisioned volume.
	Manual(ctx context.Context, pod, container string, number int, v volume.Manual, sub string) (string, error)
	// Volumes lists the persistent volumes. Adopt promotes the local replica of a volume.
	Volumes() (deleted map[string]bool, err error)
	Adopt(ctx context.Context, id string, generation int64, aside string) error
	// Deleted keeps volumes in the trash until the given times, and then removes them.
	Deleted(until map[string]time.Time, now time.Time) error
	// Unstage unmounts what Sub, Host, Persistent and Manual mounted for a container. The container
	// keeps its own mounts.
	Unstage(pod, container string) error
	// Release is like Unstage, and also records that the container no longer uses its volumes.
	Release(pod, container string) error
	// Remove removes all mounts and ephemeral volumes of a Pod.
	Remove(pod string) error
	// Used returns the bytes that an emptyDir volume uses. over is true if the volume contains more
	// than the given number of entries.
	Used(pod, name string, entries int) (bytes int64, over bool, err error)
	containerspec.MemoryFiles
}

// UpdatePodConfig applies a voter's update of the ConfigMaps and Secrets of this node's Pods.
func (n *Node) UpdatePodConfig(msg *skeinv1.SourcesResponse) { n.podConfig.Update(msg) }

// PodConfig returns the ConfigMaps and Secrets of this node's Pods.
func (n *Node) PodConfig() *containerspec.PodConfig { return n.podConfig }

// watchPodConfig wakes all Pods when their ConfigMaps, Secrets or host paths may have changed.
func (n *Node) watchPodConfig(ctx context.Context) error {
	placements := n.cfg.Replica.Store().Changed(state.Selector{Kind: object.KindProjectPlacement})
	defer placements.Close()

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-placements.C():
		case <-n.podConfig.Changed:
		}
		n.configVersion.Add(1)
		n.wakeAll()
	}
}

// reasonConfig is the waiting reason of a container whose Pod references something that is missing
// or not allowed.
const reasonConfig = "CreateContainerConfigError"

// retryConfig clears the backoff of containers with configuration errors after a ConfigMap or
// Secret update.
func (w *podWorker) retryConfig() {
	if version := w.node.configVersion.Load(); w.configVersion != version {
		w.configVersion = version
		for name, f := range w.failed {
			if f.config {
				f.at = time.Time{}
				w.failed[name] = f
			}
		}
	}
}

func (w *podWorker) place() containerspec.NodeContext {
	host, _ := os.Hostname() // on error, Pods keep their own hostname
	p := containerspec.NodeContext{Hostname: host, ClusterDNS: w.node.cfg.Network != nil, HostIP: w.node.cfg.Address.String(), Sources: w.node.podConfig, Machine: w.node.cfg.Machine, Resolv: w.node.cfg.Resolv}
	p.EnforcesSELinux = enforcesSELinux
	if addr := w.node.addresses.Lookup(string(w.uid)); addr.IsValid() {
		p.PodIP = addr.String()
		p.MTU = w.node.cfg.Network.MTU()
	}
	return p
}

// rootName returns the name under which an attempt's mounts are kept.
func rootName(id container.ID) string { return id.Name + "." + strconv.Itoa(id.Attempt) }

var errNoVolumes = errors.New("this node does not support volumes")

// mountVolumes sets up a container's volumes and adds the mounts to spec.
func (w *podWorker) mountVolumes(ctx context.Context, pod *corev1.Pod, c *corev1.Container, spec *container.Spec) error {
	if len(c.VolumeMounts) == 0 {
		return nil
	}
	if w.node.cfg.Volumes == nil {
		return errNoVolumes
	}
	w.volumeMu.Lock() // a Pod's containers start concurrently
	defer w.volumeMu.Unlock()
	env := containerspec.ReadEnv(spec.Env)
	options, err := mountopts.Parse(pod.Annotations[mountopts.Annotation])
	if err != nil {
		return err
	}
	overlay, err := w.overlayOf(pod)
	if err != nil {
		return err
	}
	if overlay != nil {
		spec.Labels[labelOverlay] = overlay.ID
	}

	var mounts, devices []container.Mount
	anyGranted := false
	single := corev1.Container{} // single.VolumeMounts[i] corresponds to mounts[i]
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		v := containerspec.VolumeNamed(pod, m.Name)
		grant, err := w.grantOf(pod, m, v)
		if err != nil {
			return fmt.Errorf("volume %s: %w", m.Name, err)
		}
		allowed := spec // with the privileges for this mount
		if grant != nil {
			allowed = withHostPaths(*spec)
			m = grant.limit(*m)
			anyGranted = true
		}

		if options[m.Name].Device && v != nil && v.HostPath != nil && allowed.Security.Allowed.HostPaths {
			found, err := w.mountDevices(m, v.HostPath.Path, spec, len(c.VolumeMounts)+len(devices))
			if err != nil {
				return fmt.Errorf("volume %s: %w", m.Name, err)
			}
			devices = append(devices, found...)
			continue
		}
		if overlay != nil {
			m = withoutPropagation(*m)
		}
		lasting, err := w.mounterOf(ctx, pod, m, overlay)
		if err != nil {
			return fmt.Errorf("volume %s: %w", m.Name, err)
		}
		if grant != nil {
			lasting = grantMounter{mounter: lasting, grant: grant}
		}
		mount, err := w.mountOne(ctx, lasting, pod, m, allowed, i, env, options[m.Name])
		if err != nil {
			return fmt.Errorf("volume %s: %w", m.Name, err)
		}
		mounts = append(mounts, mount)
		single.VolumeMounts = append(single.VolumeMounts, *m)
	}
	if anyGranted { // every host path has passed its own check
		spec.Security.Allowed.HostPaths = true
	}
	spec.Mounts = slices.Concat(spec.Mounts, mounts, devices)
	return containerspec.NestMounts(pod, &single, mounts)
}

// releaseMounts removes the staging mounts of an attempt that has started or has failed to start.
func (w *podWorker) releaseMounts(id container.ID) {
	if w.node.cfg.Volumes == nil {
		return
	}
	if err := w.node.cfg.Volumes.Unstage(id.Pod, rootName(id)); err != nil {
		w.log.Warn("cannot unmount volumes", "container", id.Name, "err", err) // retried when the container is removed
	}
}

func (w *podWorker) mountOne(ctx context.Context, lasting mounter, pod *corev1.Pod, m *corev1.VolumeMount, spec *container.Spec, number int, env *containerspec.Variables, options mountopts.Options) (container.Mount, error) {
	out := container.Mount{Type: "bind", Target: path.Clean("/" + m.MountPath)}
	v := containerspec.VolumeNamed(pod, m.Name)
	if v == nil {
		return out, errors.New("volume is not defined in the Pod")
	}
	sub, err := containerspec.SubPath(m, env)
	if err != nil {
		return out, err
	}
	volumes := w.node.cfg.Volumes
	uid := string(w.uid)
	attempt := rootName(spec.ID)
	readOnly := m.ReadOnly
	switch {
	case isDiscoverySocket(pod, v):
		readOnly = true
		sub = ""
		out.Source, err = w.openDiscoverySocket(ctx, pod)
	case v.HostPath != nil:
		if !spec.Security.Allowed.HostPaths {
			return out, fmt.Errorf("namespace %q does not allow hostPath volumes (controlled by the namespace annotation %s)", pod.Namespace, object.AnnotationHostPath)
		}
		kind := volume.HostAny
		if v.HostPath.Type != nil {
			kind = volume.HostType(*v.HostPath.Type)
		}
		out.Source, err = w.mountHost(pod, spec.ID, v.HostPath.Path, kind, func() (string, error) {
			return lasting.Host(uid, attempt, number, v.HostPath.Path, kind, sub)
		})
		out.Device = (kind == volume.HostCharDevice || kind == volume.HostBlockDevice) && sub == ""
		sub = ""
	case v.NFS != nil:
		if !spec.Security.Allowed.NFS {
			return out, fmt.Errorf("namespace %q does not allow nfs volumes (controlled by the namespace annotation %s)", pod.Namespace, core.AnnotationNFS)
		}
		readOnly = readOnly || v.NFS.ReadOnly
		// PersistentVolume names cannot contain an underscore, so this name cannot collide.
		export := volume.Manual{Name: "_" + v.Name, Path: v.NFS.Path, NFS: &volume.NFS{Server: v.NFS.Server, ReadOnly: v.NFS.ReadOnly}}
		out.Source, err = w.mountManual(ctx, attempt, number, export, sub)
		sub = ""
	case core.ClaimOf(pod, v) != "":
		claim := core.ClaimOf(pod, v)
		readOnly = readOnly || v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
		var bound core.PodVolume
		bound, err = core.PodVolumeOf(pod, claim)
		switch {
		case err != nil:
		case bound.Manual != nil:
			readOnly = readOnly || bound.Manual.ReadOnly
			out.Source, err = w.mountPersistentPath(ctx, pod, spec.ID, number, containerspec.ManualVolume(pod, &bound), sub)
		default:
			// Once a container has started with the volume, the volume must exist. If it is
			// missing, its data was lost, and it must not be created again as a new, empty volume.
			persistent := volume.Persistent{ID: bound.ID, New: bound.New && !core.StartedWith(pod, claim), Generation: bound.Generation, Quarantined: bound.Quarantined, Mirrored: bound.Mirrored, Owner: containerspec.VolumeOwner(pod)}
			debugs := podspec.EphemeralContainer(&pod.Spec, spec.ID.Name) != nil // its image must not fill the volume
			persistent.Root = containerspec.VolumeRoot(options)
			persistent.Populate = options.Populate && spec.ID.Attempt == 0 && !debugs
			if sub == "" && !debugs && storage.PopulatedFromImage(pod, v) {
				persistent.Seed = func(ctx context.Context) (volume.ImageDir, error) {
					root, err := w.node.cfg.Images.Mounts(ctx, rootKey(pod, spec.ID, spec.Labels[labelImage]), spec.Labels[labelImage])
					return volume.ImageDir{Root: root, Path: m.MountPath}, err
				}
			}
			out.Source, err = lasting.Persistent(ctx, uid, attempt, number, persistent, sub)
		}
		sub = ""
	case v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumMemory && options.Tmpfs:
		return tmpfsMount(pod, m, v.EmptyDir, options), nil
	case v.EmptyDir != nil:
		out.Source, err = volumes.Empty(uid, v.Name, containerspec.EmptyDir(pod, v.EmptyDir))
	case isUpload(pod, v):
		readOnly = true
		if sub == "" {
			sub = volume.CurrentFiles
		}
		out.Source, out.Owner, err = w.uploadVolume(pod, v)
	default:
		readOnly = true
		if options.Plain && sub == "" {
			sub = volume.CurrentFiles
		}
		if out.Source, err = w.fileVolume(pod, v); err == nil {
			out.Owner, err = containerspec.FileOwner(pod, v.Name)
		}
	}
	if err == nil && sub != "" {
		out.Source, err = volumes.Sub(uid, attempt, number, out.Source, sub)
		if err == nil && (v.Secret != nil || v.ConfigMap != nil) {
			err = chownFile(out.Source, options)
		}
	}
	out.Options = containerspec.MountOptions(m, readOnly, v.HostPath != nil)
	return out, err
}

// mountPersistentPath mounts a PersistentVolume that is a host path or an NFS export.
func (w *podWorker) mountPersistentPath(ctx context.Context, pod *corev1.Pod, id container.ID, number int, v volume.Manual, sub string) (string, error) {
	mount := func() (string, error) { return w.mountManual(ctx, rootName(id), number, v, sub) }
	if v.NFS != nil {
		return mount()
	}
	return w.mountHost(pod, id, v.Path, v.Kind, mount)
}

// fileVolume writes a volume of small files and returns its directory. The caller must hold
// volumeMu.
func (w *podWorker) fileVolume(pod *corev1.Pod, v *corev1.Volume) (string, error) {
	files, err := containerspec.VolumeFiles(pod, v, w.place())
	if err != nil {
		return "", err
	}
	return w.node.cfg.Volumes.Files(string(w.uid), v.Name, files, containerspec.VolumeOwner(pod))
}

// refreshVolumes updates the file volumes of a running Pod. If a source was deleted, the files stay
// as they are, because the containers are using them.
func (w *podWorker) refreshVolumes(pod *corev1.Pod) {
	if w.node.cfg.Volumes == nil {
		return
	}
	w.volumeMu.Lock()
	defer w.volumeMu.Unlock()
	options, _ := mountopts.Parse(pod.Annotations[mountopts.Annotation]) // mountVolumes reports errors
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if options[v.Name].Plain || isUpload(pod, v) || v.HostPath != nil || v.EmptyDir != nil || v.NFS != nil || core.ClaimOf(pod, v) != "" || !mountedBy(containerspec.AllMembers(pod), v.Name) {
			continue
		}
		_, err := w.fileVolume(pod, v)
		switch {
		case err == nil:
			delete(w.refreshErrs, v.Name)
		case w.refreshErrs[v.Name] != err.Error():
			w.refreshErrs[v.Name] = err.Error()
			if !errors.Is(err, containerspec.ErrNotSynced) {
				w.event(pod, corev1.EventTypeWarning, "FailedMount", "cannot update volume "+v.Name+": "+err.Error())
			}
		}
	}
}

// mountedBy reports whether any of the containers mounts the named volume.
func mountedBy(members []containerspec.Member, name string) bool {
	for _, m := range members {
		if slices.ContainsFunc(m.VolumeMounts, func(v corev1.VolumeMount) bool { return v.Name == name }) {
			return true
		}
	}
	return false
}

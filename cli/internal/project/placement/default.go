package placement

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// dockerTimeout keeps an engine that hangs from blocking an apply.
const dockerTimeout = 10 * time.Second

// OnServer reports whether this computer runs an agent, other than that of a lab.
func OnServer(s *cmdutil.Session) bool {
	_, err := os.Stat(client.DefaultSocket)
	return !errors.Is(err, fs.ErrNotExist) && !s.InLab()
}

// Default returns the converter's option for a command without --in-place. It is nil unless a new project stays
// in place. convert must convert the project without the cluster, and return nil if that fails.
func Default(ctx context.Context, opt *options.Options, convert func(*compose.InPlace) *compose.Manifest) (*compose.InPlace, error) {
	if opt.CopyFiles || opt.Offline || opt.Preview.Requested() || !OnServer(opt.Session) {
		return nil, nil
	}
	cluster, err := opt.Connect()
	if err != nil || opt.Session.InLab() { // known only now
		return nil, err
	}
	if allowed, err := MayWrite(ctx, cluster); !allowed {
		return nil, err
	}

	nodes, err := live.ListObjects[node](ctx, cluster, &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		return nil, err
	}
	request := &compose.InPlace{Node: thisNode(nodes)}
	if request.Node == "" || opt.Node != "" && opt.Node != request.Node {
		return nil, nil
	}
	project := convert(request)
	if project == nil {
		return nil, nil
	}

	stays, obstacle, err := mayStay(ctx, opt.Session, cluster, project, len(nodes))
	if obstacle != "" {
		fmt.Fprintln(opt.Session.Stderr, "note:", textutil.Sanitize("project "+project.Project+" gets copies of its local files, because "+obstacle))
	}
	if !stays {
		return nil, err
	}
	return request, nil
}

// mayStay reports whether a project that was converted in place may be stored that way. obstacle is set if only
// its paths prevent that, which the user may not expect.
func mayStay(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, project *compose.Manifest, nodes int) (_ bool, obstacle string, _ error) {
	placements, err := live.Placements(ctx, cluster, "")
	if err != nil {
		return false, "", err
	}
	isPlaced := slices.ContainsFunc(placements, func(p live.Placement) bool { return p.Metadata.Namespace == project.Project })
	expectsFailover := nodes >= mirrorstate.MinNodes && len(placements) == 0
	if isPlaced || expectsFailover {
		return false, "", nil
	}

	namespaces, err := listNamespaces(ctx, cluster)
	if err != nil || namespaces[project.Project][live.CopyOfAnnotation] != "" {
		return false, "", err
	}
	if used, err := isUsed(ctx, cluster, project.Project); used || err != nil {
		return false, "", err
	}

	spec := &project.Placement.Spec
	if len(writablePaths(spec)) == 0 {
		return true, "", nil
	}
	others, err := otherMounts(ctx, s, cluster, spec.Node)
	if err != nil {
		return false, "", err
	}
	obstacle = findObstacle(spec, slices.Concat(projectMounts(project, placements, namespaces), others))
	return obstacle == "", obstacle, nil
}

// listNamespaces returns the annotations of each namespace.
func listNamespaces(ctx context.Context, cluster *client.Cluster) (map[string]map[string]string, error) {
	list, err := live.ListObjects[metav1.PartialObjectMetadata](ctx, cluster, &skeinv1.GetRequest{Kind: "namespaces"})
	annotations := map[string]map[string]string{}
	for _, ns := range list {
		annotations[ns.Name] = ns.Annotations
	}
	return annotations, err
}

// isUsed reports whether a namespace has workloads of a project, or any data.
func isUsed(ctx context.Context, cluster *client.Cluster, namespace string) (bool, error) {
	for _, kind := range []string{"persistentvolumeclaims", "deployments", "daemonsets", "jobs", "cronjobs"} {
		req := &skeinv1.GetRequest{Kind: kind, Namespace: namespace}
		if kind != "persistentvolumeclaims" {
			req.LabelSelector = live.Selector(namespace)
		}
		if list, err := live.ListObjects[struct{}](ctx, cluster, req); len(list) > 0 || err != nil {
			return true, err
		}
	}

	retained, err := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: namespace})
	if err != nil || slices.ContainsFunc(retained.GetVolumes(), func(v *skeinv1.VolumeInfo) bool { return !v.GetRemoving() }) {
		return true, err
	}
	unknown, err := cluster.ListUnknownVolumes(ctx, &skeinv1.ListUnknownVolumesRequest{})
	return slices.ContainsFunc(unknown.GetVolumes(), func(v *skeinv1.UnknownVolume) bool { return v.GetNamespace() == namespace }), err
}

// A mount is a path on this node that something else than the project uses.
type mount struct {
	path string
	use  string // a sentence about it
}

// projectMounts returns the paths of the other projects. One that copies its files from the same directory
// would take the writes of the new project for edits, and copy them into its volumes.
func projectMounts(project *compose.Manifest, placements []live.Placement, namespaces map[string]map[string]string) (mounts []mount) {
	spec := &project.Placement.Spec
	placed := map[string]bool{project.Project: true}
	for _, other := range placements {
		placed[other.Metadata.Namespace] = true
		for _, p := range other.Spec.Paths {
			if other.Spec.Node == spec.Node {
				mounts = append(mounts, mount{p.Path, "project " + other.Metadata.Namespace + " mounts " + p.Path})
			}
		}
	}

	for name, annotations := range namespaces {
		file := annotations[compose.FileAnnotation]
		if file != "" && !placed[name] && resolve(filepath.Dir(file)) == resolve(spec.Directory) {
			mounts = append(mounts, mount{spec.Directory, "project " + name + " copies its files from " + spec.Directory})
		}
	}
	return mounts
}

// otherMounts returns the host paths of a node's Pods, and the bind mounts of Docker on this computer.
func otherMounts(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, node string) (mounts []mount, _ error) {
	pods, err := live.ListObjects[corev1.Pod](ctx, cluster, &skeinv1.GetRequest{Kind: "pods", AllNamespaces: true})
	if err != nil {
		return nil, err
	}
	for _, pod := range pods {
		for _, v := range pod.Spec.Volumes {
			if v.HostPath != nil && pod.Spec.NodeName == node {
				mounts = append(mounts, mount{v.HostPath.Path, "pod/" + pod.Name + " in namespace " + pod.Namespace + " mounts " + v.HostPath.Path})
			}
		}
	}

	socket, _ := dockerengine.Socket(os.Getenv, s.DockerSocket) // empty for a remote engine
	if !dockerengine.Running(socket) {
		return mounts, nil
	}
	ctx, cancel := context.WithTimeout(ctx, dockerTimeout)
	defer cancel()
	engine := dockerengine.New(socket)
	defer engine.Close()

	containers, err := engine.Containers(ctx)
	if err != nil {
		return nil, clierr.Failed("run the command with sudo, or choose with --in-place or --in-place=false",
			"cannot check whether a container of Docker mounts the project's files: %s", clierr.From(err).Message)
	}
	for _, c := range containers {
		for _, m := range c.Mounts {
			if m.Type == "bind" {
				mounts = append(mounts, mount{m.Source, "Docker's container " + c.Name + " mounts " + m.Source})
			}
		}
	}
	return mounts, nil
}

func writablePaths(spec *inplace.Spec) (paths []string) {
	for _, p := range spec.Paths {
		if !p.ReadOnly {
			paths = append(paths, p.Path)
		}
	}
	return paths
}

// findObstacle returns why the writable paths of a project are not its own, or "". A mount above the project's
// directory does not count, because that is how backup jobs and editors reach all projects.
func findObstacle(spec *inplace.Spec, others []mount) string {
	directory := resolve(spec.Directory)
	for _, name := range writablePaths(spec) {
		own := resolve(name)
		if !inplace.Within(own, directory) {
			return "it writes to " + own + ", which is outside its directory"
		}

		for _, other := range others {
			theirs := resolve(other.path)
			overlaps := inplace.Within(theirs, own) || inplace.Within(own, theirs)
			if overlaps && inplace.Within(theirs, directory) {
				return other.use
			}
		}
	}
	return ""
}

// resolve follows the symbolic links in the part of a path that exists.
func resolve(name string) string {
	if resolved, err := filepath.EvalSymlinks(name); err == nil {
		return resolved
	}
	if parent := filepath.Dir(name); parent != name {
		return filepath.Join(resolve(parent), filepath.Base(name))
	}
	return name
}

// checkNotASecondCopy refuses --in-place for the Compose file of another project, if both would write to the
// same files.
func checkNotASecondCopy(ctx context.Context, cluster *client.Cluster, project *compose.Manifest) error {
	spec := &project.Placement.Spec
	isOwn := func(p compose.NewPath) bool { return !p.ReadOnly && inplace.Within(p.Path.Path, spec.Directory) }
	if !slices.ContainsFunc(project.NewPaths, isOwn) {
		return nil
	}
	namespaces, err := listNamespaces(ctx, cluster)
	if err != nil {
		return err
	}
	placements, err := live.Placements(ctx, cluster, "")
	if err != nil {
		return err
	}

	for _, other := range placements {
		name := other.Metadata.Namespace
		sameFile := resolve(namespaces[name][compose.FileAnnotation]) == resolve(project.Source)
		if name == project.Project || !sameFile || other.Spec.Node != spec.Node {
			continue
		}
		for _, p := range project.NewPaths {
			writes := func(theirs string) bool { return resolve(theirs) == resolve(p.Path.Path) }
			if isOwn(p) && slices.ContainsFunc(writablePaths(&other.Spec), writes) {
				return clierr.Failed(`for a separate copy of the data, omit --in-place; to replace that project, first run "skein delete namespace `+name+`"`,
					"project %s runs from the same file, and both would write to %s; nothing was changed", name, p.Path.Path)
			}
		}
	}
	return nil
}

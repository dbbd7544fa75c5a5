// Package placement checks and stores the placement of a Compose project whose bind mounts stay on a node.
package placement

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CheckSupport returns an error unless the cluster accepts a placement from this user.
func CheckSupport(ctx context.Context, cluster *client.Cluster) error {
	allowed, err := MayWrite(ctx, cluster)
	if err != nil || allowed {
		return err
	}
	return &clierr.Failure{
		Message: "only a cluster administrator can give a project the files on a node",
		Hint:    "ask an administrator to run this command once; afterwards you can apply the project without the flag",
		Code:    clierr.ExitForbidden,
	}
}

// MayWrite reports whether the user may change placements, as only a cluster administrator can.
func MayWrite(ctx context.Context, cluster *client.Cluster) (bool, error) {
	resp, err := cluster.ReviewAccess(ctx, &skeinv1.ReviewAccessRequest{Verb: "create", Kind: "projectplacements"})
	return resp.GetAllowed(), err
}

// Request returns the converter's option for "apply --in-place".
func Request(ctx context.Context, opt *options.Options) (*compose.InPlace, error) {
	if opt.Preview.Requested() {
		return nil, clierr.Usage("omit --in-place", "a preview cannot use the files on a node")
	}
	cluster, err := opt.Connect()
	if err != nil {
		return nil, err
	}
	if err := CheckSupport(ctx, cluster); err != nil {
		return nil, err
	}

	nodes, err := live.ListObjects[node](ctx, cluster, &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, n := range nodes {
		names = append(names, n.Metadata.Name)
	}
	if opt.Node != "" && !slices.Contains(names, opt.Node) {
		return nil, clierr.Usage("available nodes: "+strings.Join(names, ", "), "node %s not found", opt.Node)
	}

	find := func(context.Context) (string, error) {
		if name := thisNode(nodes); name != "" {
			return name, nil
		}
		return "", clierr.Usage("run the command on the node that has the project's directory; if a node has it under the same path, add --node NAME",
			"--in-place uses the files on a node, but this computer is not one of %s", strings.Join(names, ", "))
	}
	return &compose.InPlace{Node: opt.Node, FindNode: find}, nil
}

type node struct {
	Metadata metav1.ObjectMeta
	Status   struct {
		NodeInfo struct{ MachineID, BootID string }
	}
}

// thisNode returns the node that runs on this computer, or "".
func thisNode(nodes []node) string {
	return localNode(nodes, firstLine("/etc/machine-id"), firstLine("/proc/sys/kernel/random/boot_id"))
}

// localNode returns the only node that runs on the host with the given IDs, or "".
func localNode(nodes []node, machineID, bootID string) string {
	matches := slices.DeleteFunc(slices.Clone(nodes), func(n node) bool {
		return bootID == "" || n.Status.NodeInfo.BootID != bootID || n.Status.NodeInfo.MachineID != machineID
	})
	if len(matches) != 1 {
		return ""
	}
	return matches[0].Metadata.Name
}

func firstLine(name string) string {
	text, _ := os.ReadFile(name) // a host without the file has no such ID
	line, _, _ := strings.Cut(string(text), "\n")
	return strings.TrimSpace(line)
}

// Check refuses the changes that a command may not make to the stored placement of a project. It prints
// nothing.
func Check(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) error {
	spec := &project.Placement.Spec
	if opt.Node != "" && opt.Node != spec.Node {
		return clierr.Usage("omit --node; if you have moved the project's files to "+opt.Node+", add --in-place",
			"project %s runs in place on node %s", project.Project, spec.Node)
	}
	switch {
	case opt.CopyFiles:
		return clierr.Usage("omit --in-place=false; to move its files into volumes, run \""+inplace.MirrorCommand(project.Project, spec.Directory)+`"`,
			"project %s runs in place on node %s", project.Project, spec.Node)
	case opt.Compose.InPlace != nil, len(project.NewPaths) == 0: // a move from Docker keeps what Docker has shared
		return nil
	case opt.InPlace:
		return checkNotASecondCopy(ctx, cluster, project)
	}

	allowed, err := MayWrite(ctx, cluster)
	if err != nil {
		return err
	}

	var errs []error
	for _, added := range project.NewPaths {
		text := fmt.Sprintf("%s: project %s may not mount %s on node %s", added.At, project.Project, describe(added.Path), spec.Node)
		isOwn := inplace.Within(added.Path.Path, spec.Directory)
		switch {
		case !allowed:
			errs = append(errs, &clierr.Failure{
				Message: text, Hint: "use a named volume, or ask a cluster administrator to apply this file once with --in-place", Code: clierr.ExitForbidden,
			})
		case !isOwn && !opt.Allow: // an edit of the file must not give away the host unnoticed
			errs = append(errs, clierr.Usage("to allow it, run: "+opt.ApplyCommand("--in-place"), "%s, which is outside its directory", text))
		}
	}
	return clierr.Join(errs)
}

func describe(p inplace.Path) string {
	switch {
	case p.Device:
		return "the device " + p.Path
	case p.ReadOnly:
		return p.Path + " read-only"
	}
	return p.Path + " for writing"
}

// Store stores the placement of a converted project, if it has changed, and creates its namespace.
func Store(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest) error {
	_, err := store(ctx, cluster, m)
	return err
}

func store(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest) ([]*skeinv1.Applied, error) {
	if !m.Project.PlacementChanged {
		return nil, nil
	}
	documents, err := m.Project.Documents()
	if err != nil {
		return nil, err
	}

	part := manifest.FromDocuments(m.Project, slices.DeleteFunc(documents, func(d compose.Document) bool {
		return !strings.HasPrefix(d.Object, "namespace/") && !strings.HasPrefix(d.Object, "projectplacement/")
	}))
	request := manifest.NewRequest(part, &skeinv1.ApplyRequest{Namespace: m.Project.Project, MoreFollows: true, Force: true})
	resp, err := cluster.Apply(client.Idempotent(ctx), request)
	if err != nil {
		return nil, part.Locate(err)
	}
	return slices.DeleteFunc(resp.GetApplied(), func(a *skeinv1.Applied) bool { return a.GetAction() == "unchanged" }), nil
}

// StoreAndReport is like Store, and prints the paths that the project may now mount. It returns the objects
// that it has changed.
func StoreAndReport(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) ([]*skeinv1.Applied, error) {
	changed, err := store(ctx, cluster, m)
	if err != nil {
		return nil, err
	}

	for _, added := range m.Project.NewPaths {
		text := fmt.Sprintf("%s: project %s may now mount %s on node %s", added.At, m.Project.Project, describe(added.Path), m.Project.Placement.Spec.Node)
		fmt.Fprintln(opt.Session.Stderr, "note:", textutil.Sanitize(text))
	}
	return changed, nil
}

package project

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Apply applies what a Compose file became. As with Compose, it is here that a service waits
// for those that it depends on: one that is started again later does not.
func Apply(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	project := m.Project
	prunes := request.GetPruneSelector() != ""
	if request.GetPruneSelector() == "" && !request.GetDryRun() {
		// The Job of a service that runs once has another name for each version.
		request.PruneSelector = compose.Component + "=" + compose.Once + "," + compose.PartOf + "=" + project.Project
	}
	if err := checkProject(s, c, cluster, project); err != nil {
		return err
	}
	if request.GetDryRun() {
		if err := manifest.Apply(s, c, cluster, m, request); err != nil || prunes || c.String("output") != "" {
			return err
		}
		return previewFormer(s, c, cluster, m, request)
	}
	running, err := servicesNow(cluster, c)
	if err != nil {
		return err
	}
	if !prunes { // first of all: an orphan may have a port that is wanted
		tellOrphans(s, c, orphans(project, running))
	}
	stopped := stoppedServices(project, running)
	if len(stopped) > 0 { // their number is no conflict, all else is
		unnumbered := map[string]any{}
		for name := range stopped {
			unnumbered[name] = nil
		}
		if m, err = withReplicas(m, unnumbered); err != nil {
			return err
		}
	}
	check := newApplyRequest(m, request)
	check.DryRun, check.PruneSelector = true, project.Former(orphans(project, running))
	if prunes {
		check.PruneSelector = request.GetPruneSelector()
	}
	answer, err := cluster.Apply(c.Context, check)
	if err != nil {
		return m.Locate(err)
	}
	if len(stopped) > 0 {
		if m, err = withReplicas(m, stopped); err != nil {
			return err
		}
		selector := request.GetPruneSelector()
		request = newApplyRequest(m, request)
		request.PruneSelector, request.Force = selector, true // over those who stopped them; of all else it was seen that nothing conflicts
		tellStarted(s, stopped)
	}
	m.Warned = map[string]bool{}
	return applyChecked(s, c, cluster, m, request, actionsOf(answer), formerOf(project, answer.GetApplied(), running, prunes))
}

// applyChecked applies a project of which it was seen that nothing speaks against it.
func applyChecked(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, actions map[string]string, former formerSet) error {
	if err := prepareVolumes(s, c, cluster, m, request, actions); err != nil {
		return err
	}
	mounted, err := formerFiles(s, c, cluster, m)
	if err != nil {
		return err
	}
	for _, ref := range former.files {
		if !slices.ContainsFunc(mounted, func(other *skeinv1.ObjectRef) bool {
			return other.GetName() == ref.GetName() && resource.LookupKind(ref.GetKind()).Name == "ConfigMap"
		}) {
			mounted = append(mounted, ref)
		}
	}
	if len(former.ports) > 0 { // another service may have the port from now on
		if err := DeleteAll(s, c, cluster, former.ports); err != nil {
			return err
		}
	}
	if err := startServices(s, c, cluster, m, request, actions); err != nil {
		return err
	}
	if err := manifest.Apply(s, c, cluster, m, request); err != nil || len(mounted) == 0 {
		return err
	}
	return DeleteAll(s, c, cluster, mounted)
}

// formerFiles finds the ConfigMaps in which an earlier release kept files that are in Secrets now,
// and says what follows from that.
func formerFiles(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest) ([]*skeinv1.ObjectRef, error) {
	if len(m.Project.Files) == 0 {
		return nil, nil
	}
	answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "configmaps", Namespace: cluster.Namespace, LabelSelector: Selector(cluster.Namespace)})
	if err != nil {
		return nil, err
	}
	var former []*skeinv1.ObjectRef
	var names []string
	for _, row := range answer.GetTable().GetRows() {
		_, name, _ := strings.Cut(row.GetKey(), "/")
		own := func(d compose.Document) bool { return d.Object == "configmap/"+name }
		if slices.Contains(m.Project.Files, name) && !slices.ContainsFunc(m.Documents, own) {
			former = append(former, &skeinv1.ObjectRef{Kind: "configmaps", Namespace: cluster.Namespace, Name: name})
			names = append(names, name)
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(s.Stderr, "warning: the mounted files in %s are encrypted from now on, as Secrets; services that use them restart for that, once\n", textutil.Sanitize(strings.Join(names, ", ")))
	}
	return former, nil
}

// tellOrphans warns of services that go on although the file no longer names them.
func tellOrphans(s *cmdutil.Session, c *cli.Context, names []string) {
	if len(names) > 0 {
		fmt.Fprintf(s.Stderr, "warning: found orphans, which go on running though the file no longer names them: %s\nhint: \"%s\" deletes them, and no volumes\n",
			textutil.Sanitize(strings.Join(names, ", ")), textutil.Sanitize(applyAgain(c, "--prune")))
	}
}

// applyAgain is the command that applies the same project.
func applyAgain(c *cli.Context, further ...string) string {
	words := []string{"skein apply"}
	for _, flag := range []struct{ short, name string }{{"-f", "filename"}, {"--profile", "profile"}, {"--env-file", "env-file"}} {
		for _, value := range c.StringSlice(flag.name) {
			words = append(words, flag.short, textutil.ShellQuote(value))
		}
	}
	if name := c.String("project-name"); name != "" {
		words = append(words, "-p", textutil.ShellQuote(name))
	}
	return strings.Join(append(words, further...), " ")
}

// newApplyRequest is one like another, for this manifest alone. It deletes nothing.
func newApplyRequest(m *manifest.Manifest, like *skeinv1.ApplyRequest) *skeinv1.ApplyRequest {
	request := proto.CloneOf(like)
	request.Manifest, request.Filename, request.FileLines, request.PruneSelector = m.Data, m.Name, m.FileLines(), ""
	return request
}

// checkProject asks the cluster what the file alone does not tell.
func checkProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, project *compose.Manifest) error {
	if err := checkExternal(cluster, c, project); err != nil {
		return err
	}
	if err := checkData(s, c, cluster, project); err != nil || len(project.Builds) == 0 {
		return err
	}
	images, err := cluster.ListImages(c.Context, &skeinv1.ListImagesRequest{})
	if err != nil {
		return err
	}
	for _, build := range project.Builds {
		if !slices.ContainsFunc(images.GetImages(), func(image *skeinv1.ImageEntry) bool {
			return slices.ContainsFunc(image.GetReferences(), func(name string) bool { return sameImage(name, build.Text) })
		}) {
			fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(fmt.Sprintf("%s: no node has %s: it is pulled, not built; to build it: %s", build.At, build.Text, build.Hint)))
		}
	}
	return nil
}

// checkExternal refuses a project that needs what somebody else is to make, and has not made: its
// services would wait for that.
func checkExternal(t *client.Cluster, c *cli.Context, project *compose.Manifest) error {
	var notes []compose.Note
	for _, one := range project.External {
		if resource.IsMissing(c.Context, t, &skeinv1.ObjectRef{Kind: one.Kind, Namespace: t.Namespace, Name: one.Name}) {
			notes = append(notes, one.Note)
		}
	}
	if len(notes) == 0 {
		return nil
	}
	if resource.IsMissing(c.Context, t, &skeinv1.ObjectRef{Kind: "namespace", Name: t.Namespace}) {
		notes[0].Hint = "skein create namespace " + t.Namespace + " && " + notes[0].Hint
	}
	return ValidationError(notes)
}

// checkData refuses a new project whose data is there under another name: its folder was renamed,
// or the file has got a name.
func checkData(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, project *compose.Manifest) error {
	if len(project.Volumes()) == 0 || c.String("project-name") != "" || s.NamespaceSet {
		return nil
	}
	answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", AllNamespaces: true, LabelSelector: compose.Component + "=" + compose.Data})
	if err != nil {
		return err
	}
	claims := map[string][]string{}
	for _, row := range answer.GetTable().GetRows() {
		namespace, name, _ := strings.Cut(row.GetKey(), "/")
		claims[namespace] = append(claims[namespace], name)
	}
	if len(claims[project.Project]) > 0 {
		return nil
	}
	for _, other := range slices.Sorted(maps.Keys(claims)) {
		if !project.HasVolumesIn(claims[other]) {
			continue
		}
		object, _, err := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: other})
		if err != nil {
			continue // it has gone since
		}
		file, _ := output.Field(object, "metadata", "annotations", compose.FileAnnotation).(string)
		if _, err := os.Stat(file); !filepath.IsAbs(file) || err == nil && file != project.Source {
			continue // that is another project, whose file is still there, or never was on a disk
		}
		return clierr.Usage(fmt.Sprintf("-p %s goes on with them; -p %s begins anew", other, project.Project),
			"the project %s is new, and %s has the volumes of such a file already (%s): %s", project.Project, other, file, strings.Join(project.Volumes(), ", "))
	}
	return nil
}

// sameImage compares names of images, of which Docker leaves parts out.
func sameImage(a, b string) bool {
	whole := func(name string) string {
		name = strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
		if !strings.Contains(name[strings.LastIndexByte(name, '/')+1:], ":") {
			name += ":latest"
		}
		return name
	}
	return whole(a) == whole(b)
}

func ValidationError(notes []compose.Note) error {
	all := make([]error, 0, len(notes))
	for _, note := range notes {
		all = append(all, clierr.Usage(note.Hint, "%s", note))
	}
	return clierr.Join(all)
}

// finish waits for the end of a Job. What it writes is shown as it runs, and not again when it
// has ended before.
func finish(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, j *skeinv1.Applied) error {
	ended, err := jobNow(c.Context, cluster, j.GetObject())
	if err != nil || ended.Condition() == "Complete" {
		return err
	}
	if err := job.Run(s, c, cluster, j.GetObject(), []*skeinv1.Applied{j}); err != nil {
		f := *clierr.From(err)
		if ended, err := jobNow(c.Context, cluster, j.GetObject()); err == nil && ended.Condition() == "Failed" {
			f.Code = clierr.ExitFailed // whatever its program ended with
		}
		return &f
	}
	return nil
}

func jobNow(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef) (*job.Result, error) {
	answer, err := t.Get(ctx, &skeinv1.GetRequest{Kind: "job", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	var job job.Result
	if err := json.Unmarshal(answer.GetDocument(), &job); err != nil {
		return nil, fmt.Errorf("read the Job: %w", err)
	}
	return &job, nil
}

// Adapt adapts a converted project to what the cluster has of it, and enters its namespace.
func Adapt(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest) (*manifest.Manifest, error) {
	cluster.Namespace = m.Project.Project
	m, err := chooseNode(s, c, cluster, m)
	if err != nil {
		return nil, err
	}
	return keepDone(s, c, cluster, m)
}

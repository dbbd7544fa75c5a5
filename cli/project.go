package cli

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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// applyProject applies what a Compose file became. As with Compose, it is here that a service waits
// for those that it depends on: one that is started again later does not.
func (s *session) applyProject(c *cli.Context, cluster *cluster, m *manifest, request *skeinv1.ApplyRequest) error {
	project := m.project
	prunes := request.GetPruneSelector() != ""
	if request.GetPruneSelector() == "" && !request.GetDryRun() {
		// The Job of a service that runs once has another name for each version.
		request.PruneSelector = compose.Component + "=" + compose.Once + "," + compose.PartOf + "=" + project.Project
	}
	if err := s.checkProject(c, cluster, project); err != nil {
		return err
	}
	if request.GetDryRun() {
		if err := s.applyManifest(c, cluster, m, request); err != nil || prunes || c.String("output") != "" {
			return err
		}
		return s.previewFormer(c, cluster, m, request)
	}
	running, err := cluster.servicesNow(c)
	if err != nil {
		return err
	}
	if !prunes { // first of all: an orphan may have a port that is wanted
		s.tellOrphans(c, orphans(project, running))
	}
	stopped := stoppedServices(project, running)
	if len(stopped) > 0 { // their number is no conflict, all else is
		unnumbered := map[string]any{}
		for name := range stopped {
			unnumbered[name] = nil
		}
		if m, err = m.withReplicas(unnumbered); err != nil {
			return err
		}
	}
	check := m.request(request)
	check.DryRun, check.PruneSelector = true, project.Former(orphans(project, running))
	if prunes {
		check.PruneSelector = request.GetPruneSelector()
	}
	answer, err := cluster.Apply(c.Context, check)
	if err != nil {
		return m.locate(err)
	}
	if len(stopped) > 0 {
		if m, err = m.withReplicas(stopped); err != nil {
			return err
		}
		selector := request.GetPruneSelector()
		request = m.request(request)
		request.PruneSelector, request.Force = selector, true // over those who stopped them; of all else it was seen that nothing conflicts
		s.tellStarted(stopped)
	}
	m.told = map[string]bool{}
	return s.applyChecked(c, cluster, m, request, actionsOf(answer), formerOf(project, answer.GetApplied(), running, prunes))
}

// applyChecked applies a project of which it was seen that nothing speaks against it.
func (s *session) applyChecked(c *cli.Context, cluster *cluster, m *manifest, request *skeinv1.ApplyRequest, actions map[string]string, former formerSet) error {
	if err := s.prepareVolumes(c, cluster, m, request, actions); err != nil {
		return err
	}
	mounted, err := s.formerFiles(c, cluster, m)
	if err != nil {
		return err
	}
	for _, ref := range former.files {
		if !slices.ContainsFunc(mounted, func(other *skeinv1.ObjectRef) bool {
			return other.GetName() == ref.GetName() && kindOf(ref.GetKind()).name == "ConfigMap"
		}) {
			mounted = append(mounted, ref)
		}
	}
	if len(former.ports) > 0 { // another service may have the port from now on
		if err := s.deleteAll(c, cluster, former.ports); err != nil {
			return err
		}
	}
	if err := s.startServices(c, cluster, m, request, actions); err != nil {
		return err
	}
	if err := s.applyManifest(c, cluster, m, request); err != nil || len(mounted) == 0 {
		return err
	}
	return s.deleteAll(c, cluster, mounted)
}

// formerFiles finds the ConfigMaps in which an earlier release kept files that are in Secrets now,
// and says what follows from that.
func (s *session) formerFiles(c *cli.Context, cluster *cluster, m *manifest) ([]*skeinv1.ObjectRef, error) {
	if len(m.project.Files) == 0 {
		return nil, nil
	}
	answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "configmaps", Namespace: cluster.namespace, LabelSelector: ofProject(cluster.namespace)})
	if err != nil {
		return nil, err
	}
	var former []*skeinv1.ObjectRef
	var names []string
	for _, row := range answer.GetTable().GetRows() {
		_, name, _ := strings.Cut(row.GetKey(), "/")
		own := func(d compose.Document) bool { return d.Object == "configmap/"+name }
		if slices.Contains(m.project.Files, name) && !slices.ContainsFunc(m.documents, own) {
			former = append(former, &skeinv1.ObjectRef{Kind: "configmaps", Namespace: cluster.namespace, Name: name})
			names = append(names, name)
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(s.stderr, "warning: the mounted files in %s are encrypted from now on, as Secrets; services that use them restart for that, once\n", clean(strings.Join(names, ", ")))
	}
	return former, nil
}

// tellOrphans warns of services that go on although the file no longer names them.
func (s *session) tellOrphans(c *cli.Context, names []string) {
	if len(names) > 0 {
		fmt.Fprintf(s.stderr, "warning: found orphans, which go on running though the file no longer names them: %s\nhint: \"%s\" deletes them, and no volumes\n",
			clean(strings.Join(names, ", ")), clean(applyAgain(c, "--prune")))
	}
}

// applyAgain is the command that applies the same project.
func applyAgain(c *cli.Context, further ...string) string {
	words := []string{"skein apply"}
	for _, flag := range []struct{ short, name string }{{"-f", "filename"}, {"--profile", "profile"}, {"--env-file", "env-file"}} {
		for _, value := range c.StringSlice(flag.name) {
			words = append(words, flag.short, quoted(value))
		}
	}
	if name := c.String("project-name"); name != "" {
		words = append(words, "-p", quoted(name))
	}
	return strings.Join(append(words, further...), " ")
}

// request is one like another, for this manifest alone. It deletes nothing.
func (m *manifest) request(like *skeinv1.ApplyRequest) *skeinv1.ApplyRequest {
	request := proto.CloneOf(like)
	request.Manifest, request.Filename, request.FileLines, request.PruneSelector = m.data, m.name, m.fileLines(), ""
	return request
}

// checkProject asks the cluster what the file alone does not tell.
func (s *session) checkProject(c *cli.Context, cluster *cluster, project *compose.Manifest) error {
	if err := cluster.checkExternal(c, project); err != nil {
		return err
	}
	if err := s.checkData(c, cluster, project); err != nil || len(project.Builds) == 0 {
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
			fmt.Fprintf(s.stderr, "warning: %s\n", clean(fmt.Sprintf("%s: no node has %s: it is pulled, not built; to build it: %s", build.At, build.Text, build.Hint)))
		}
	}
	return nil
}

// checkExternal refuses a project that needs what somebody else is to make, and has not made: its
// services would wait for that.
func (t *cluster) checkExternal(c *cli.Context, project *compose.Manifest) error {
	var notes []compose.Note
	for _, one := range project.External {
		if t.lacks(c.Context, &skeinv1.ObjectRef{Kind: one.Kind, Namespace: t.namespace, Name: one.Name}) {
			notes = append(notes, one.Note)
		}
	}
	if len(notes) == 0 {
		return nil
	}
	if t.lacks(c.Context, &skeinv1.ObjectRef{Kind: "namespace", Name: t.namespace}) {
		notes[0].Hint = "skein create namespace " + t.namespace + " && " + notes[0].Hint
	}
	return refusals(notes)
}

// checkData refuses a new project whose data is there under another name: its folder was renamed,
// or the file has got a name.
func (s *session) checkData(c *cli.Context, cluster *cluster, project *compose.Manifest) error {
	if len(project.Volumes()) == 0 || c.String("project-name") != "" || s.inOne {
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
		object, _, err := cluster.read(c.Context, &skeinv1.ObjectRef{Kind: "namespace", Name: other})
		if err != nil {
			continue // it has gone since
		}
		file, _ := field(object, "metadata", "annotations", compose.FileAnnotation).(string)
		if _, err := os.Stat(file); !filepath.IsAbs(file) || err == nil && file != project.Source {
			continue // that is another project, whose file is still there, or never was on a disk
		}
		return usageError(fmt.Sprintf("-p %s goes on with them; -p %s begins anew", other, project.Project),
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

func refusals(notes []compose.Note) error {
	all := make([]error, 0, len(notes))
	for _, note := range notes {
		all = append(all, usageError(note.Hint, "%s", note))
	}
	return joinFailures(all)
}

// finish waits for the end of a Job. What it writes is shown as it runs, and not again when it
// has ended before.
func (s *session) finish(c *cli.Context, cluster *cluster, job *skeinv1.Applied) error {
	ended, err := cluster.jobNow(c.Context, job.GetObject())
	if err != nil || ended.condition() == "Complete" {
		return err
	}
	if err := s.seeJob(c, cluster, job.GetObject(), []*skeinv1.Applied{job}); err != nil {
		f := *explain(err)
		if ended, err := cluster.jobNow(c.Context, job.GetObject()); err == nil && ended.condition() == "Failed" {
			f.code = exitFailed // whatever its program ended with
		}
		return &f
	}
	return nil
}

func (t *cluster) jobNow(ctx context.Context, ref *skeinv1.ObjectRef) (*endedJob, error) {
	answer, err := t.Get(ctx, &skeinv1.GetRequest{Kind: "job", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	var job endedJob
	if err := json.Unmarshal(answer.GetDocument(), &job); err != nil {
		return nil, fmt.Errorf("read the Job: %w", err)
	}
	return &job, nil
}

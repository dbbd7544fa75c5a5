package volume

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxMoveTime bounds the wait for a move that keeps making progress. --timeout limits a time without any.
const maxMoveTime = 7 * 24 * time.Hour

// suggestingPath is like suggestingClaim for a command that also takes paths. Their errors keep their hints.
func suggestingPath(s *cmdutil.Session, action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		err := action(c)
		name := c.Args().First()
		if err == nil || s.Cluster == nil || name == "" || slices.ContainsFunc(c.Args().Slice(), target.IsPath) {
			return err
		}

		failure := *clierr.From(err)
		if failure.Code != clierr.ExitFailed || !isPathInstead(s, c, name) {
			return target.SuggestClaim(s, c, s.Cluster, err, name)
		}
		command := "skein volume mirror " + textutil.ShellQuote("./"+name)
		if c.Bool("off") {
			command += " --off"
		}
		failure.Hint = `for the bind mount, run "` + command + `"`
		return &failure
	}
}

// isPathInstead reports whether no claim has a name, but a project in place mounts ./name.
func isPathInstead(s *cmdutil.Session, c *cli.Context, name string) bool {
	claim := &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: s.Cluster.Namespace, Name: name}
	if !resource.IsMissing(c.Context, s.Cluster, claim) {
		return false
	}
	projects, selected, err := placedProjects(s, c, s.Cluster)
	if err != nil {
		return false
	}

	paths, _ := assignPaths([]string{"./" + name}, projects, selected) // nil after an error
	for _, assigned := range paths {
		if len(projectsWith(projects, assigned[0])) > 0 {
			return true
		}
	}
	return false
}

// mirrorPaths implements "volume mirror PATH".
func mirrorPaths(s *cmdutil.Session, c *cli.Context) error {
	args := c.Args().Slice()
	if i := slices.IndexFunc(args, func(arg string) bool { return !target.IsPath(arg) }); i >= 0 {
		return clierr.Usage("write a path as "+textutil.ShellQuote("./"+args[i])+", and convert a claim with a command of its own", "%q is not a path", args[i])
	}

	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	waiter.MakesChange = true

	if err := checkMayMove(c.Context, cluster); err != nil {
		return err
	}
	projects, selected, err := placedProjects(s, c, cluster)
	if err != nil {
		return err
	}
	paths, err := assignPaths(args, projects, selected)
	if err != nil {
		return err
	}

	var movers []*pathMover
	for _, namespace := range slices.Sorted(maps.Keys(paths)) {
		m := &pathMover{Session: s, cluster: cluster, waiter: waiter, namespace: namespace, paths: paths[namespace], back: c.Bool("off")}
		m.plan, err = cluster.PlanPathMove(c.Context, m.request(""))
		if err != nil {
			return err
		}
		if m.isWholeProject(projects) {
			m.claims, err = directoryVolumes(c.Context, cluster, namespace)
			if err != nil {
				return err
			}
		}
		movers = append(movers, m)
	}
	if err := confirmMoves(s, c, movers); err != nil {
		return err
	}

	for _, m := range movers {
		cluster.Namespace = m.namespace // hints name it
		if err := m.move(c.Context); err != nil {
			return err
		}
		if err := m.mirrorClaims(c); err != nil {
			return err
		}
	}
	return nil
}

// isWholeProject reports whether the user has named the project's directory. Its services can only fail over if
// their named volumes are mirrored too.
func (m *pathMover) isWholeProject(projects []live.Placement) bool {
	return !m.back && slices.ContainsFunc(projects, func(p live.Placement) bool {
		return p.Metadata.Namespace == m.namespace && slices.Contains(m.paths, p.Spec.Directory)
	})
}

// directoryVolumes selects a namespace, and returns its volumes that are not mirrored.
func directoryVolumes(ctx context.Context, cluster *client.Cluster, namespace string) ([]*skeinv1.VolumeInfo, error) {
	cluster.Namespace = namespace
	volumes, err := claimedVolumes(ctx, cluster)
	return slices.DeleteFunc(volumes, func(v *skeinv1.VolumeInfo) bool { return v.GetMirror() != nil || conversionObstacle(v) != "" }), err
}

// mirrorClaims converts those of the planned claims that the move has not converted.
func (m *pathMover) mirrorClaims(c *cli.Context) error {
	if len(m.claims) == 0 {
		return nil
	}
	remaining, err := directoryVolumes(c.Context, m.cluster, m.namespace)
	if err != nil {
		return err
	}
	remaining = slices.DeleteFunc(remaining, func(v *skeinv1.VolumeInfo) bool { return !slices.Contains(claimNames(m.claims), v.GetClaim()) })

	conv, err := newConverter(m.Session, c, m.cluster)
	if err != nil {
		return err
	}
	return conv.convertListed(c.Context, m.cluster, remaining)
}

func claimNames(volumes []*skeinv1.VolumeInfo) (names []string) {
	for _, v := range volumes {
		names = append(names, v.GetClaim())
	}
	return names
}

func checkMayMove(ctx context.Context, cluster *client.Cluster) error {
	allowed, err := placement.MayWrite(ctx, cluster)
	if err != nil || allowed {
		return err
	}
	return &clierr.Failure{Message: "only a cluster administrator can move the files on a node", Code: clierr.ExitForbidden}
}

// confirmMoves prints the plans, and asks once if any of them stops a service or renames a path.
func confirmMoves(s *cmdutil.Session, c *cli.Context, movers []*pathMover) error {
	var text string
	for _, m := range movers {
		text += describePlan(m.namespace, m.plan, m.back)
		if len(m.claims) > 0 {
			text += fmt.Sprintf("  Mirror these volumes of %s too, unless they decline that: %s. Their services restart.\n", m.namespace, strings.Join(claimNames(m.claims), ", "))
		}
	}
	if text == "" {
		return nil
	}

	fmt.Fprint(s.Stderr, textutil.Sanitize(text))
	return s.Confirm(c, "Continue?")
}

// describePlan returns the lines that describe the move of one project, or "" if it copies nothing.
func describePlan(namespace string, plan *skeinv1.PathMovePlan, back bool) string {
	if len(plan.GetPaths()) == 0 {
		return ""
	}

	var text strings.Builder
	fmt.Fprintf(&text, "Project %s:\n", namespace)
	var total int64
	measured := true
	copies := false
	for _, p := range plan.GetPaths() {
		switch {
		case p.GetSecret() != "" && back:
			fmt.Fprintf(&text, "  Mount %s from the node again, without the edits that were applied from other computers.\n", p.GetPath())
			continue
		case p.GetSecret() != "":
			fmt.Fprintf(&text, "  Upload %s to secret/%s. It stays where it is, and an edit then needs \"skein apply\".\n", p.GetPath(), p.GetSecret())
			continue
		}

		from := p.GetPath()
		to := "persistentvolumeclaim/" + p.GetClaim()
		size := bytesize.BinaryWithUnit(p.GetBytes())
		if back {
			from, to = to, from
		}
		if back && p.GetBytes() == 0 {
			size = "size unknown"
			measured = false
		}
		total += p.GetBytes()
		copies = true
		fmt.Fprintf(&text, "  Copy %s (%s) to %s.\n", from, size, to)
	}

	switch services := strings.Join(plan.GetServices(), ", "); {
	case services == "":
	case !copies:
		fmt.Fprintf(&text, "  These services restart: %s.\n", services)
	case !back:
		fmt.Fprintf(&text, "  These services run during the copy, and stop for its last changes: %s.\n", services)
	case measured:
		fmt.Fprintf(&text, "  These services stay stopped for the whole copy of %s: %s.\n", bytesize.BinaryWithUnit(total), services)
	default:
		fmt.Fprintf(&text, "  These services stay stopped for the whole copy: %s.\n", services)
	}

	switch {
	case !copies:
	case back:
		text.WriteString("  Each claim is then deleted, so skein's backups and failover of its data end.\n")
	default:
		text.WriteString("  Each copied path is renamed, so your own backups of it end.\n")
		text.WriteString("  If a service writes to one, an undo can no longer return the data of earlier releases.\n")
	}
	for _, note := range plan.GetNotes() {
		fmt.Fprintf(&text, "  Note: %s.\n", note)
	}
	return text.String()
}

// placedProjects returns the projects in place among which the paths are looked up. selected is the one that
// the command line or the working directory names, or "".
func placedProjects(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) (_ []live.Placement, selected string, err error) {
	if s.NamespaceSet {
		projects, err := live.Placements(c.Context, cluster, cluster.Namespace)
		return projects, cluster.Namespace, err
	}
	selected, err = projectflags.ProjectName(s, c)
	if err != nil {
		return nil, "", err
	}
	projects, err := live.Placements(c.Context, cluster, "")
	return projects, selected, err
}

// assignPaths returns the paths on the nodes that the arguments stand for, by project.
func assignPaths(args []string, projects []live.Placement, selected string) (map[string][]string, error) {
	paths := map[string][]string{}
	for _, arg := range args {
		local, err := filepath.Abs(arg)
		if err != nil {
			return nil, err
		}
		local = filepath.ToSlash(local)

		owners := projectsWith(projects, local)
		i := slices.IndexFunc(projects, func(p live.Placement) bool { return p.Metadata.Namespace == selected })
		switch {
		case slices.Contains(owners, selected):
			paths[selected] = append(paths[selected], local)
		case i >= 0 && (len(owners) == 0 || filepath.IsLocal(arg)): // this computer may not be the node
			paths[selected] = append(paths[selected], projects[i].Spec.Resolve(filepath.ToSlash(arg)))
		case len(owners) > 0:
			for _, owner := range owners {
				paths[owner] = append(paths[owner], local)
			}
		case selected != "":
			return nil, clierr.Failed(`to convert one of its claims, name that instead; "skein volume ls -n `+selected+`" lists them`,
				"project %s does not run in place", selected)
		default:
			return nil, clierr.Usage("run the command in the project's directory, or add -n PROJECT", "no project in place mounts %s", local)
		}
	}
	return paths, nil
}

// projectsWith returns the projects that mount a path, or that have their own files below it.
func projectsWith(projects []live.Placement, name string) (owners []string) {
	for _, project := range projects {
		matches := func(p inplace.Path) bool {
			return p.Path == name || inplace.Within(p.Path, name) && inplace.Within(p.Path, project.Spec.Directory)
		}
		if slices.ContainsFunc(project.Spec.Paths, matches) {
			owners = append(owners, project.Metadata.Namespace)
		}
	}
	return owners
}

// A pathMover moves paths of one project in one direction.
type pathMover struct {
	*cmdutil.Session
	cluster *client.Cluster
	waiter  *wait.Waiter

	namespace string
	paths     []string
	back      bool
	plan      *skeinv1.PathMovePlan // that the user has seen
	claims    []*skeinv1.VolumeInfo // the directory volumes that are converted afterwards
}

func (m *pathMover) request(id string) *skeinv1.MovePathsRequest {
	return &skeinv1.MovePathsRequest{Namespace: m.namespace, Paths: m.paths, Back: m.back, Id: id, TimeoutMs: m.waiter.Timeout.Milliseconds()}
}

func (m *pathMover) move(ctx context.Context) error {
	id := rand.Text()
	open := func(ctx context.Context, _ time.Duration) (wait.AwaitStream, error) {
		return m.cluster.MovePaths(client.Idempotent(ctx), m.request(id))
	}

	subject := "project " + textutil.Sanitize(m.namespace)
	if m.waiter.Disabled {
		return wait.UntilAccepted(ctx, m.Session, subject, "converting", m.waiter, open)
	}
	before, err := live.PlacementOf(ctx, m.cluster, m.namespace)
	if err != nil {
		return err
	}

	moveErr := m.waiter.Follow(ctx, subject, m.Now().Add(maxMoveTime), open)
	if ctx.Err() != nil {
		return &clierr.Failure{
			Message: "stopped waiting for " + subject + "; the cluster continues a move that has begun",
			Hint:    "to watch it, run the same command again", Code: clierr.ExitCanceled,
		}
	}

	// The data may have moved although a service or a mirror is not ready.
	after, err := live.PlacementOf(ctx, m.cluster, m.namespace)
	if err != nil || after == nil || after.Status.Move == nil {
		return clierr.Join([]error{moveErr, err})
	}
	move := after.Status.Move
	continued := before != nil && before.Status.Move.Active() && move.Back == m.back
	if !move.Active() && (move.ID == id || continued) {
		m.printResult(after, moveErr == nil)
	}
	return moveErr
}

func (m *pathMover) printResult(p *inplace.Placement, complete bool) {
	move := p.Status.Move
	note := func(format string, args ...any) {
		fmt.Fprintln(m.Stderr, "note:", textutil.Sanitize(fmt.Sprintf(format, args...)))
	}

	for _, v := range move.Volumes {
		switch {
		case move.Error != "":
		case move.Back:
			fmt.Fprintln(m.Text(), textutil.Sanitize(v.Path+" is in place on "+p.Spec.Node))
			note("persistentvolumeclaim/%s was deleted, and skein's backups of %s have ended", v.Claim, v.Path)
		default:
			fmt.Fprintln(m.Text(), textutil.Sanitize(v.Path+" is in persistentvolumeclaim/"+v.Claim))
			note("%s on %s was renamed to %s, which no service uses; your own backups of that path have ended, so use \"skein backup create\"",
				v.Path, p.Spec.Node, v.Aside)
		}
	}

	for _, u := range move.Uploads {
		switch {
		case move.Error != "":
		case move.Back:
			fmt.Fprintln(m.Text(), textutil.Sanitize(u.Path+" is in place on "+p.Spec.Node))
		default:
			fmt.Fprintln(m.Text(), textutil.Sanitize(u.Path+" is uploaded to secret/"+u.Secret+" by each apply"))
		}
	}

	switch {
	case move.Back && len(move.Paths()) == 0:
		fmt.Fprintln(m.Text(), "the data is already in place")
	case !move.Back && complete:
		for _, claim := range move.Claims {
			fmt.Fprintln(m.Text(), "persistentvolumeclaim/"+textutil.Sanitize(claim), "is mirrored")
		}
	}
	for _, text := range move.Notes {
		if !slices.Contains(m.plan.GetNotes(), text) {
			note("%s", text)
		}
	}
}

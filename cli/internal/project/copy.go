package project

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	copyOfAnnotation       = "skein.dev/copy-of"
	backupSecretAnnotation = "skein.dev/backup-secret"

	continueHint = "to continue, run the command again"
)

var copyFlags = []string{"data-from", "ttl", "allow-egress"}

// WithCopyFlags returns flags followed by those that run a project as a copy of another one.
func WithCopyFlags(flags []cli.Flag) []cli.Flag {
	return append(flags,
		&cli.StringFlag{Name: "data-from", Usage: "run the Compose file as an isolated copy of `PROJECT`, with copies of its volumes"},
		&cli.StringFlag{Name: "ttl", Usage: "delete the copy and its data after `DURATION`, such as 3d, counted from now"},
		&cli.BoolFlag{Name: "allow-egress", Usage: "let the copy connect to everything except the project that it was copied from"},
	)
}

// CheckCopyFlags rejects the flags for copies unless m is a Compose project.
func CheckCopyFlags(c *cli.Context, m *manifest.Manifest) error {
	if i := slices.IndexFunc(copyFlags, c.IsSet); i >= 0 && m.Project == nil {
		return clierr.Usage("", "--%s requires a Compose file", copyFlags[i])
	}

	return nil
}

// CheckCopyBeforeBuild returns an Inspector that checks the flags for copies before inspect can build
// images. Without -p, for example, the images would get the names of the source's, and its next apply
// would run them.
func CheckCopyBeforeBuild(s *cmdutil.Session, c *cli.Context, inspect compose.Inspector) compose.Inspector {
	return func(ctx context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
		builds := slices.ContainsFunc(requests, func(r compose.ImageRequest) bool { return r.Build != nil })
		if !builds || !slices.ContainsFunc(copyFlags, c.IsSet) {
			return inspect(ctx, requests)
		}

		cluster, err := s.Connect(c)
		if err != nil {
			return nil, err
		}

		p := &projectCopy{Session: s, c: c, cluster: cluster}
		if err := p.parseFlags(&compose.Manifest{Project: requests[0].Namespace}); err != nil {
			return nil, err
		}
		if err := p.check(); err != nil {
			return nil, err
		}

		return inspect(ctx, requests)
	}
}

// A projectCopy is the part of an apply that concerns a copy of another project. The methods of a nil
// projectCopy do nothing.
type projectCopy struct {
	*cmdutil.Session
	c       *cli.Context
	cluster *client.Cluster

	request *skeinv1.SetProjectCopyRequest
	planned *skeinv1.SetProjectCopyResponse // from a dry run
	matches []claimMatch
}

// planCopy checks the flags for copies without changing the cluster, and returns nil if the project is
// not a copy. It prepares project and request for the remaining checks.
func planCopy(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, project *compose.Manifest, request *skeinv1.ApplyRequest) (*projectCopy, error) {
	if !slices.ContainsFunc(copyFlags, c.IsSet) && !isCopy(c, cluster) {
		return nil, nil
	}

	p := &projectCopy{Session: s, c: c, cluster: cluster}
	if err := p.parseFlags(project); err != nil {
		return nil, err
	}

	// The first check explains a missing source or permission better than a failed listing would.
	err := p.check()
	if source := p.request.GetSource(); err == nil && source != "" {
		err = p.match(project, source)
	}
	if err != nil {
		return nil, err
	}

	request.CopyOf = p.request.GetSource()
	p.dropRequirements(project)

	return p, nil
}

// isCopy ignores errors, because the following steps report those that matter.
func isCopy(c *cli.Context, cluster *client.Cluster) bool {
	namespace, _, _ := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})

	return output.Field(namespace, "metadata", "annotations", copyOfAnnotation) != nil
}

func (p *projectCopy) parseFlags(project *compose.Manifest) error {
	ttl, err := cmdutil.ParseDuration("--ttl", p.c.String("ttl"))
	if err != nil {
		return err
	}
	if p.c.IsSet("ttl") && ttl < time.Second {
		return clierr.Usage(`to delete a copy now, run "skein delete namespace `+project.Project+`"`, "--ttl must be at least 1s")
	}

	p.request = &skeinv1.SetProjectCopyRequest{Project: project.Project, TtlMs: ttl.Milliseconds(), Images: project.OwnImages}
	if p.c.IsSet("data-from") {
		p.request.Source = compose.Namespace(p.c.String("data-from"))
		if p.request.GetSource() == "" { // an unset variable must not deploy a project without isolation
			return clierr.Usage("", "--data-from needs the name of a project")
		}
	}

	// With --data-from, the command line describes the whole isolation.
	if p.c.IsSet("data-from") || p.c.IsSet("allow-egress") {
		p.request.AllowEgress = new(p.c.Bool("allow-egress"))
	}

	return nil
}

func (p *projectCopy) check() (err error) {
	p.planned, err = p.set(true)

	return err
}

func (p *projectCopy) set(dryRun bool) (*skeinv1.SetProjectCopyResponse, error) {
	p.request.DryRun = dryRun

	resp, err := p.cluster.SetProjectCopy(client.Idempotent(p.c.Context), p.request)
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return nil, clierr.Failed("upgrade all nodes", "the cluster runs an older version that does not support copies of projects")
	}

	return resp, err
}

// match finds the source's claim for each volume of the project.
func (p *projectCopy) match(project *compose.Manifest, source string) error {
	stored, err := ListObjects[sourceClaim](p.c.Context, p.cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: source})
	if err != nil {
		return err
	}

	p.matches = matchClaims(project, source, stored)
	for _, m := range p.matches {
		p.request.Claims = append(p.request.Claims, &skeinv1.CopiedClaim{Claim: m.claim, From: m.from.Metadata.Name})
	}
	if len(p.matches) == 0 && len(project.Claims) > 0 {
		p.Warn([]string{"project " + source + " has none of the file's volumes, so no data is copied"})
	}

	return p.check()
}

// dropRequirements removes the external objects that a copy does not need in advance: the claims that
// it creates, and the credentials for backups, which it never writes.
func (p *projectCopy) dropRequirements(project *compose.Manifest) {
	var secrets []string
	for _, o := range project.Objects {
		if name, ok := output.Field(o.Fields, "metadata", "annotations", backupSecretAnnotation).(string); ok {
			secrets = append(secrets, name)
		}
	}
	if len(secrets) > 0 {
		fmt.Fprintln(p.Stderr, "note: x-skein.backup has no effect in a copy")
	}

	project.External = slices.DeleteFunc(project.External, func(e compose.External) bool {
		copied := slices.ContainsFunc(p.matches, func(m claimMatch) bool { return m.claim == e.Name })
		return e.Kind == "secret" && slices.Contains(secrets, e.Name) || e.Kind == "persistentvolumeclaim" && copied
	})
}

// preview prints what start would do.
func (p *projectCopy) preview() {
	if p == nil {
		return
	}

	for _, m := range p.unfilled(p.planned) {
		fmt.Fprintln(p.Stderr, textutil.Sanitize(fmt.Sprintf("note: persistentvolumeclaim/%s would start as a copy of %s/%s", m.claim, p.planned.GetSource(), m.from.Metadata.Name)))
	}
}

func (p *projectCopy) unfilled(state *skeinv1.SetProjectCopyResponse) []claimMatch {
	return slices.DeleteFunc(slices.Clone(p.matches), func(m claimMatch) bool { return !slices.Contains(state.GetUnfilled(), m.claim) })
}

// start isolates the project and gives its claims the source's data. It must be the first change to the
// namespace, which expires with the copy only if start has created it.
func (p *projectCopy) start(m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	if p == nil {
		return nil
	}

	state, err := p.set(false)
	if err != nil {
		return err
	}
	if state.GetCreatedNamespace() {
		m.Warned["namespace/"+p.cluster.Namespace] = true
		p.PrintResult(p.c, &skeinv1.ObjectRef{Kind: "namespace", Name: p.cluster.Namespace}, "created")
	}
	fmt.Fprintln(p.Stderr, "note: "+textutil.Sanitize(describeCopy(p.cluster.Namespace, state)))

	unfilled := p.unfilled(state)
	if len(unfilled) == 0 {
		return nil
	}

	v, err := newVolumeSetup(p.Session, p.c, p.cluster, m, request)
	if err != nil {
		return err
	}
	claims, err := v.prepareCopiedClaims(unfilled)
	if err != nil {
		return err
	}
	if err := p.deleteOutdatedJobs(m.Project, unfilled); err != nil {
		return err
	}

	return p.fill(claims)
}

// explainInterruptedCopy replaces an error of start that only results from an interrupt.
func explainInterruptedCopy(ctx context.Context, err error) error {
	if ctx.Err() == nil && clierr.From(err).Code != clierr.ExitCanceled {
		return err
	}

	return &clierr.Failure{Message: "interrupted before the copy was complete", Hint: continueHint, Code: clierr.ExitCanceled}
}

// deleteOutdatedJobs makes the one-shot services run again whose data is about to be copied. It must
// precede the copying, which a repeated command skips.
func (p *projectCopy) deleteOutdatedJobs(project *compose.Manifest, unfilled []claimMatch) error {
	jobs, err := projectJobs(p.c.Context, p.cluster)
	if err != nil {
		return err
	}

	var refs []*skeinv1.ObjectRef
	for _, job := range outdatedJobs(project, jobs, unfilled) {
		refs = append(refs, &skeinv1.ObjectRef{Kind: "job", Namespace: p.cluster.Namespace, Name: job.Name()})
	}
	if len(refs) == 0 {
		return nil
	}

	return DeleteAll(p.Session, p.c, p.cluster, refs)
}

// outdatedJobs returns the existing Jobs whose services reach one of the claims.
func outdatedJobs(project *compose.Manifest, existing []compose.Object, unfilled []claimMatch) (outdated []compose.Object) {
	for _, job := range existing {
		i := slices.IndexFunc(project.Objects, func(o compose.Object) bool { return o.IsJob() && o.App() == job.App() })
		reaches := func(m claimMatch) bool { return project.ReachesClaim(project.Objects[i], m.claim) }
		if i >= 0 && slices.ContainsFunc(unfilled, reaches) {
			outdated = append(outdated, job)
		}
	}

	return outdated
}

func describeCopy(project string, state *skeinv1.SetProjectCopyResponse) string {
	expiry := "does not expire"
	if state.ExpiresInMs != nil {
		expiry = "expires in " + textutil.Age(time.Duration(state.GetExpiresInMs())*time.Millisecond)
	}

	reach := "neither " + state.GetSource() + " nor the outside"
	if state.GetAllowEgress() {
		reach = "the outside, but not " + state.GetSource()
	}

	return fmt.Sprintf("%s is a copy of %s; it %s, and can reach %s", project, state.GetSource(), expiry, reach)
}

func (p *projectCopy) fill(claims []*skeinv1.CopiedClaim) error {
	source := p.request.GetSource()

	var names []string
	for _, c := range claims {
		names = append(names, c.GetFrom())
	}
	fmt.Fprintln(p.Stderr, textutil.Sanitize("copying "+strings.Join(names, ", ")+" from "+source))

	request := &skeinv1.FillProjectCopyRequest{Project: p.cluster.Namespace, Source: source, Claims: claims}
	resp, err := p.cluster.FillProjectCopy(client.Idempotent(p.c.Context), request)
	if err != nil {
		f := *clierr.From(err)
		f.Message = "copy the data of " + source + ": " + f.Message
		f.Hint = cmp.Or(f.Hint, continueHint)
		return &f
	}

	for _, c := range resp.GetClaims() {
		fmt.Fprintln(p.Text(), textutil.Sanitize(fmt.Sprintf("persistentvolumeclaim/%s copied from %s/%s: %s, on %s",
			c.GetClaim(), source, c.GetFrom(), bytesize.BinaryWithUnit(c.GetBytes()), c.GetNode())))
	}
	p.Warn(resp.GetWarnings())

	return nil
}

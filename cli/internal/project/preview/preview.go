// Package preview isolates a preview of another Compose project, and copies that project's data.
package preview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	backupSecretAnnotation = "skein.dev/backup-secret"

	continueHint = "to continue, run the command again"
)

// CheckBeforeBuild returns an Inspector that checks the flags for previews before inspect can build
// images. Without -p, for example, the images would get the names of the source's, and its next apply
// would run them.
func CheckBeforeBuild(opt *options.Options, inspect compose.Inspector) compose.Inspector {
	return func(ctx context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
		builds := slices.ContainsFunc(requests, func(r compose.ImageRequest) bool { return r.Build != nil })
		if !builds || !opt.Preview.Requested() {
			return inspect(ctx, requests)
		}

		cluster, err := opt.Connect()
		if err != nil {
			return nil, err
		}

		p := &Preview{Session: opt.Session, opt: opt, cluster: cluster}
		if err := p.buildRequest(&compose.Manifest{Project: requests[0].Namespace}); err != nil {
			return nil, err
		}
		if err := p.check(ctx); err != nil {
			return nil, err
		}

		return inspect(ctx, requests)
	}
}

// A Preview is the part of an apply that concerns a preview of another project. The methods of a nil
// Preview do nothing.
type Preview struct {
	*cmdutil.Session
	opt     *options.Options
	cluster *client.Cluster

	request *skeinv1.SetProjectCopyRequest
	planned *skeinv1.SetProjectCopyResponse // from a dry run
	matches []claimMatch
}

// Plan checks the flags for previews without changing the cluster, and returns nil if the project is
// not a preview. It prepares project and request for the remaining checks.
func Plan(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest, request *skeinv1.ApplyRequest) (*Preview, error) {
	if !opt.Preview.Requested() && !isPreview(ctx, cluster) {
		return nil, nil
	}

	p := &Preview{Session: opt.Session, opt: opt, cluster: cluster}
	if err := p.buildRequest(project); err != nil {
		return nil, err
	}

	// The first check explains a missing source or permission better than a failed listing would.
	err := p.check(ctx)
	if source := p.request.GetSource(); err == nil && source != "" {
		p.resetEgress()
		err = p.match(ctx, project, source)
	}
	if err != nil {
		return nil, err
	}

	if err := p.warnSharedCredentials(ctx, project); err != nil {
		return nil, err
	}

	request.CopyOf = p.request.GetSource()
	p.dropRequirements(project)

	return p, nil
}

// isPreview ignores errors, because the following steps report those that matter.
func isPreview(ctx context.Context, cluster *client.Cluster) bool {
	namespace, _, _ := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})

	return output.Field(namespace, "metadata", "annotations", live.CopyOfAnnotation) != nil
}

func (p *Preview) buildRequest(project *compose.Manifest) error {
	ttl, err := cmdutil.ParseDuration("--ttl", p.opt.Preview.TTL)
	if err != nil {
		return err
	}
	if p.opt.Preview.TTLSet && ttl < time.Second {
		// The hint does not name the project, which is production if the command lacks -p.
		return clierr.Usage(`to delete a preview now, run "skein delete namespace PREVIEW"`, "--ttl must be at least 1s")
	}

	p.request = &skeinv1.SetProjectCopyRequest{Project: project.Project, TtlMs: ttl.Milliseconds(), Images: project.OwnImages}
	if p.opt.Preview.SourceSet {
		p.request.Source = compose.Namespace(p.opt.Preview.Source)
		if p.request.GetSource() == "" { // an unset variable must not deploy a project without isolation
			return clierr.Usage("", "--data-from needs the name of a project")
		}
	}

	if p.opt.Preview.AllowEgressSet {
		p.request.AllowEgress = new(p.opt.Preview.AllowEgress)
	}

	return nil
}

// resetEgress isolates a preview again if --data-from lacks --allow-egress, so that production's data
// never gets a connection that the command does not request. It needs the result of a check.
func (p *Preview) resetEgress() {
	if p.opt.Preview.AllowEgressSet {
		return
	}

	p.request.AllowEgress = new(false)
	if p.planned.GetAllowEgress() {
		p.Warn([]string{p.request.GetProject() + " will no longer reach the outside; to keep that access, repeat --allow-egress with --data-from"})
	}
}

func (p *Preview) check(ctx context.Context) (err error) {
	p.planned, err = p.set(ctx, true)

	return err
}

func (p *Preview) set(ctx context.Context, dryRun bool) (*skeinv1.SetProjectCopyResponse, error) {
	p.request.DryRun = dryRun
	return p.cluster.SetProjectCopy(client.Idempotent(ctx), p.request)
}

// match finds the source's claim for each volume of the project.
func (p *Preview) match(ctx context.Context, project *compose.Manifest, source string) error {
	stored, err := live.ListObjects[sourceClaim](ctx, p.cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: source})
	if err != nil {
		return err
	}

	placed, err := live.PlacementOf(ctx, p.cluster, source)
	if err != nil {
		return err
	}
	stored = withoutOutdated(stored, placed)

	workloads, err := p.list(ctx, source, workloadKinds...)
	if err != nil {
		return err
	}

	p.matches = matchByMount(matchClaims(project, source, stored), project, stored, workloads)
	for _, m := range p.matches {
		p.request.Claims = append(p.request.Claims, &skeinv1.CopiedClaim{Claim: m.claim, From: m.from.Metadata.Name})
	}
	p.warnUnmatched(project, source)

	return p.check(ctx)
}

// dropRequirements removes the external objects that a preview does not need in advance: the claims that
// it creates, and the credentials for backups, which it never writes.
func (p *Preview) dropRequirements(project *compose.Manifest) {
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

// project.PrintPlan prints what start would do.
func (p *Preview) PrintPlan() {
	if p == nil {
		return
	}

	p.printWarning(p.planned)
	for _, m := range p.unfilled(p.planned) {
		fmt.Fprintln(p.Stderr, textutil.Sanitize(fmt.Sprintf("note: persistentvolumeclaim/%s would start as a copy of %s/%s", m.claim, p.planned.GetSource(), m.from.Metadata.Name)))
	}
}

func (p *Preview) printWarning(state *skeinv1.SetProjectCopyResponse) {
	if warning := state.GetWarning(); warning != "" {
		p.Warn([]string{warning})
	}
}

func (p *Preview) unfilled(state *skeinv1.SetProjectCopyResponse) []claimMatch {
	return slices.DeleteFunc(slices.Clone(p.matches), func(m claimMatch) bool { return !slices.Contains(state.GetUnfilled(), m.claim) })
}

// Start isolates the project and gives its claims the source's data. It must be the first change to the
// namespace, which expires with the preview only if start has created it.
func (p *Preview) Start(ctx context.Context, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	if p == nil {
		return nil
	}

	state, err := p.set(ctx, false)
	if err != nil {
		return err
	}
	if state.GetCreatedNamespace() {
		m.Warned["namespace/"+p.cluster.Namespace] = true
		p.opt.PrintResult(&skeinv1.ObjectRef{Kind: "namespace", Name: p.cluster.Namespace}, "created")
	}
	p.printWarning(state)
	fmt.Fprintln(p.Stderr, "note: "+textutil.Sanitize(describe(p.cluster.Namespace, state)))

	unfilled := p.unfilled(state)
	if len(unfilled) == 0 {
		return nil
	}

	v, err := volumes.NewSetup(ctx, p.opt, p.cluster, m, request)
	if err != nil {
		return err
	}
	claims, err := claimSetup{v}.prepareCopiedClaims(ctx, unfilled)
	if err != nil {
		return err
	}
	if err := p.deleteOutdatedJobs(ctx, m.Project, unfilled); err != nil {
		return err
	}

	return p.fill(ctx, claims)
}

// ExplainInterrupt replaces an error of start that only results from an interrupt.
func ExplainInterrupt(ctx context.Context, err error) error {
	if ctx.Err() == nil && clierr.From(err).Code != clierr.ExitCanceled {
		return err
	}

	return &clierr.Failure{Message: "interrupted before the copy was complete", Hint: continueHint, Code: clierr.ExitCanceled}
}

// deleteOutdatedJobs makes the one-shot services run again whose data is about to be copied. It must
// precede the copying, which a repeated command skips.
func (p *Preview) deleteOutdatedJobs(ctx context.Context, project *compose.Manifest, unfilled []claimMatch) error {
	jobs, err := localfiles.ProjectJobs(ctx, p.cluster)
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

	return lifecycle.DeleteAll(ctx, p.opt, p.cluster, refs)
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

func describe(project string, state *skeinv1.SetProjectCopyResponse) string {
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

func (p *Preview) fill(ctx context.Context, claims []*skeinv1.CopiedClaim) error {
	source := p.request.GetSource()
	if _, err := releasewatch.AwaitTrial(ctx, p.Session, p.cluster, source); err != nil {
		return err
	}

	var names []string
	for _, c := range claims {
		names = append(names, c.GetFrom())
	}
	fmt.Fprintln(p.Stderr, textutil.Sanitize("copying "+strings.Join(names, ", ")+" from "+source))

	request := &skeinv1.FillProjectCopyRequest{Project: p.cluster.Namespace, Source: source, Claims: claims}
	stopProgress := p.showProgress(ctx)
	resp, err := p.cluster.FillProjectCopy(client.Idempotent(ctx), request)
	stopProgress()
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

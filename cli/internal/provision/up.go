package provision

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/backuphint"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/kubeconfig"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// UpOptions configures Up.
type UpOptions struct {
	Options
	Choices
	Package release.Options
}

// ParseSettings parses the values of --set.
func ParseSettings(list []string) (map[string]string, error) {
	settings := map[string]string{}
	for _, item := range list {
		key, value, _ := strings.Cut(item, "=")
		switch {
		case !settingKey.MatchString(key) || value == "":
			return nil, clierr.Usage(`"skeind run --help" lists the variables`, "invalid --set %q: expected SKEIN_NAME=VALUE, such as SKEIN_MAX_PODS=200", item)
		case key == settingName || slices.Contains(clusterSettings, key):
			return nil, clierr.Usage("use this command's own flags, or edit "+settingsFile+" on the host", "--set cannot change %s", key)
		}
		settings[key] = value
	}
	return settings, nil
}

// Up makes the hosts nodes of one cluster, and saves a context for that cluster.
func Up(ctx context.Context, session *cmdutil.Session, destinations []string, opt UpOptions) error {
	r, err := newRunner(session, opt.Options, destinations)
	if err != nil {
		return err
	}
	defer r.close()
	s := &survey{Choices: opt.Choices}
	if s.contexts, err = client.LoadConfig(); err != nil {
		return err
	}
	var errs []error
	s.hosts, errs = r.connect(ctx, r.hosts)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if s.release, err = r.findRelease(ctx, opt.Package, s.hosts); err != nil {
		return checksFailed(append(errs, clierr.Flatten(err)...))
	}
	if s.release != nil {
		defer s.release.Close()
	}
	if len(errs) == 0 { // otherwise spare the user the uploads
		errs = r.gather(ctx, s)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	p, problems := newPlan(s)
	errs = append(errs, problems...)
	if len(errs) == 0 {
		errs = p.planUnlisted(s, r.visit(ctx, p.selectUnlisted(s), p.ca))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if len(errs) > 0 {
		return checksFailed(errs)
	}
	kube, err := kubeconfig.Open(kubeconfigName(p.context))
	if err != nil {
		return checksFailed([]error{err})
	}

	if r.DryRun { // only a real run selects the context
		r.directHintsTo(s.contexts, p.context)
	}

	r.clearStatus()
	fmt.Fprint(session.Text(), textutil.Sanitize(p.describe(kube.Path)))
	session.Warn(p.warnings)
	if r.DryRun {
		fmt.Fprint(session.Stderr, p.mirrors.advice)
	}
	r.Yes = r.Yes || !p.changesHosts()
	if ok, err := r.confirm(ctx); !ok {
		return err
	}
	if err := r.execute(ctx, p, s.nodes, kube); err != nil {
		if ctx.Err() != nil { // the interrupt also ends ssh, so err may blame the connection
			return &clierr.Failure{
				Message: "interrupted; the cluster is not complete",
				Hint:    "run the same command again; it continues where it stopped",
				Code:    clierr.ExitCanceled,
			}
		}
		return clierr.Join([]error{err, clierr.Failed("fix the cause and run the same command again; it continues where it stopped", "the cluster is not complete")})
	}
	return nil
}

// findRelease returns the release to install. It is nil if the user named none and there is none
// next to the program, which is enough for hosts that have skein. It is not enough if the user asked
// for a signature, because nothing would be verified.
func (r *runner) findRelease(ctx context.Context, opt release.Options, hosts []*host) (*release.Release, error) {
	for _, h := range hosts {
		opt.Arches = append(opt.Arches, h.arch())
	}
	if len(hosts) == 0 {
		return nil, nil
	}
	rel, err := release.Resolve(ctx, opt)
	required := len(opt.Keys) > 0 || slices.ContainsFunc(hosts, func(h *host) bool { return h.program == "" })
	if errors.Is(err, release.ErrNotFound) && !required {
		return nil, nil
	}
	return rel, err
}

func checksFailed(errs []error) error {
	count := "1 check"
	if len(errs) > 1 {
		count = fmt.Sprintf("%d checks", len(errs))
	}
	return clierr.Join(append(errs, clierr.Failed("", "%s failed; nothing was changed", count)))
}

// execute carries out a plan. nodes are those that the cluster had before.
func (r *runner) execute(ctx context.Context, p *plan, nodes []node, kube *kubeconfig.File) error {
	if err := r.repairMembers(ctx, p); err != nil {
		return err
	}
	if err := r.upgradeMembers(ctx, p, nodes); err != nil {
		return err
	}
	if err := r.reconfigureMembers(ctx, p); err != nil {
		return err
	}
	if err := r.addNodes(ctx, p); err != nil {
		return err
	}
	r.annotateNodes(ctx, p, nodes)
	reachable, notes, err := r.saveAccess(ctx, p, kube)
	if err != nil {
		return err
	}
	if err := r.testNetwork(ctx, p); err != nil {
		return err
	}
	// A cluster that reaches three nodes grows to protect its Pods, so none of them is replaced.
	if p.ca != nil && len(p.with(join)) > 0 && !p.reachesThree {
		r.rebalance(ctx, p)
	}
	r.clearStatus()
	fmt.Fprintf(r.session.Text(), "\nThe cluster is ready, and the context %s is selected.\n", textutil.Sanitize(p.context))
	fmt.Fprint(r.session.Stderr, textutil.Sanitize(notes), p.mirrors.advice)
	if p.ca == nil || p.mirrors.turnOn { // the latter also completes an interrupted creation
		fmt.Fprint(r.session.Text(), nextSteps)
	}
	if p.ca == nil {
		fmt.Fprint(r.session.Text(), backuphint.Step)
	} else {
		r.reportOutlook(ctx, p, reachable)
		r.suggestBackup(ctx, p, reachable)
	}
	if !reachable {
		port := p.steps[0].address.Port()
		fmt.Fprintf(r.session.Stderr, "warning: this computer cannot reach the API of any node, so other skein commands will fail\n"+
			"hint: allow TCP port %d from this computer in the hosts' and your provider's firewalls and run this command again, or use \"sudo skein\" on a node\n", port)
	}
	return nil
}

func (r *runner) suggestBackup(ctx context.Context, p *plan, reachable bool) {
	if !reachable {
		return
	}
	if cluster, err := dialContext(p.context); err == nil { // reportOutlook has printed the error
		backuphint.Print(ctx, r.session.Text(), cluster)
	}
}

const nextSteps = `
Next steps:
  # Deploy an application.
  skein apply -f compose.yaml
  # Get a message when something fails; also by Slack, email or webhook.
  skein notify add ntfy https://ntfy.example.com/TOPIC
`

package store

import (
	"context"

	"github.com/skein-dev/skein/agent/store/activation"
	"github.com/skein-dev/skein/agent/store/internal/access"
	"github.com/skein-dev/skein/agent/store/internal/addresses"
	"github.com/skein-dev/skein/agent/store/internal/claims"
	"github.com/skein-dev/skein/agent/store/internal/extensions"
	"github.com/skein-dev/skein/agent/store/internal/hooks"
	"github.com/skein-dev/skein/agent/store/internal/kindrules"
	"github.com/skein-dev/skein/agent/store/internal/network"
	"github.com/skein-dev/skein/agent/store/internal/owners"
	"github.com/skein-dev/skein/agent/store/internal/projects"
	"github.com/skein-dev/skein/agent/store/internal/quotas"
	"github.com/skein-dev/skein/agent/store/internal/removal"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/agent/store/internal/scaling"
	"github.com/skein-dev/skein/agent/store/internal/secrets"
	"github.com/skein-dev/skein/agent/store/internal/security"
	"github.com/skein-dev/skein/agent/store/internal/workloads"
	"github.com/skein-dev/skein/agent/store/previews"
	"github.com/skein-dev/skein/agent/store/restores"
	"github.com/skein-dev/skein/agent/store/volumeops"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// parts holds the parts of a Store. Each uses only those before it.
type parts struct {
	addresses *addresses.Allocator // guarded by Store.allocation
	secrets   *secrets.Keeper
	hooks     *hooks.Caller

	// The steps and the warnings, by topic.
	owners     *owners.Rules
	access     *access.Rules
	quotas     *quotas.Rules
	claims     *claims.Rules
	scaling    *scaling.Rules
	workloads  *workloads.Rules
	extensions *extensions.Rules
	network    *network.Rules
	projects   *projects.Rules
	security   *security.Rules

	kindRules *kindrules.Factory
	removal   *removal.Planner

	// These make requests of their own on the write path.
	activation *activation.Activator
	previews   *previews.Manager
	volumes    *volumeops.Manager
	restores   *restores.Restorer
}

// connect creates the parts of s from its configuration.
func (s *Store) connect() {
	cfg := s.cfg
	rows := s.state
	path := writePath{s}

	s.addresses = addresses.New(rows, cfg.Ranges, cfg.Now)
	s.secrets = &secrets.Keeper{Now: cfg.Now, Sealer: cfg.Sealer}
	s.hooks = &hooks.Caller{Rows: rows, Webhooks: cfg.Webhooks}

	s.owners = &owners.Rules{Rows: rows, Definitions: s.definitions}
	s.access = &access.Rules{Rows: rows, Definitions: s.definitions, Authorizer: s.authorizer}
	s.quotas = &quotas.Rules{Rows: rows, Definitions: s.definitions}
	s.claims = &claims.Rules{Rows: rows, Now: cfg.Now}
	s.scaling = &scaling.Rules{Rows: rows, Now: cfg.Now}
	s.workloads = &workloads.Rules{Rows: rows, Now: cfg.Now, UID: cfg.UID, Sealer: cfg.Sealer, Authorizer: s.authorizer}
	s.extensions = &extensions.Rules{Now: cfg.Now, Definitions: s.definitions}
	s.network = &network.Rules{Rows: rows, Now: cfg.Now, Sealer: cfg.Sealer, Ranges: cfg.Ranges}
	s.projects = &projects.Rules{Rows: rows, Ranges: cfg.Ranges, Network: s.network}
	s.security = &security.Rules{Rows: rows, Projects: s.projects}

	s.kindRules = &kindrules.Factory{Now: cfg.Now, UID: cfg.UID, Definitions: s.definitions, Hooks: s.hooks, Scaling: s.scaling}
	s.removal = &removal.Planner{Rows: rows, Now: cfg.Now, Secrets: s.secrets, Projects: s.projects, Network: s.network}

	s.activation = activation.New(activation.Config{Rows: rows, Path: path, Security: s.security})
	s.previews = previews.New(previews.Config{
		Rows: rows, Now: cfg.Now, UID: cfg.UID, Authorizer: s.authorizer,
		Path: path, Removal: s.removal,
	})
	s.volumes = volumeops.New(volumeops.Config{
		Rows: rows, Now: cfg.Now, UID: cfg.UID, Generation: cfg.Generation, UnknownVolumes: cfg.UnknownVolumes,
		Path: path,
	})
	s.restores = restores.New(restores.Config{
		Rows: rows, Now: cfg.Now, UID: cfg.UID, Definitions: s.definitions,
		Path: path, Addresses: s.addresses, Owners: s.owners, Network: s.network, Previews: s.previews,
	})

	s.phases = phases{s.mutations(), s.validations(), s.assignments()}
	s.warners = s.newWarners()
}

// Activation returns the operations on bindings, policies and labels that are inactive.
func (s *Store) Activation() *activation.Activator { return s.activation }

// Previews returns the operations on the copies of projects.
func (s *Store) Previews() *previews.Manager { return s.previews }

// Volumes returns the operations on the data of claims.
func (s *Store) Volumes() *volumeops.Manager { return s.volumes }

// Restores returns the operations that write saved objects back.
func (s *Store) Restores() *restores.Restorer { return s.restores }

// A writePath opens the write path to the parts of a Store. Its callers cannot get one, because
// Transact skips the steps.
type writePath struct{ store *Store }

func (p writePath) Change(ctx context.Context, by Writer, opt Options, c Change) (Result, error) {
	return p.store.Change(ctx, by, opt, c)
}

func (p writePath) Run(ctx context.Context, set *request.Set) error { return p.store.run(ctx, set) }

func (p writePath) Prepare(ctx context.Context, set *request.Set, c Change) *request.Write {
	return p.store.prepare(ctx, set, c)
}

func (p writePath) Transact(ctx context.Context, plan func() ([]*logv1.Op, error)) error {
	return p.store.transact(ctx, plan)
}

package projectcopies

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

const (
	// maxHosts limits the host names that a ProjectCopy lists.
	maxHosts = 256
	// certificateTimeout limits how long a removal waits for the router's controllers to release the
	// copy's host names.
	certificateTimeout = 5 * time.Minute
)

// recordHosts adds the hosts for which a copy requests certificates to record, and stores them. A
// certificate does not name its namespace, and outlives the Ingress that has requested it.
func (t *Term) recordHosts(ctx context.Context, record *cluster.ProjectCopy) error {
	known := len(record.Hosts)

	for _, row := range t.Cfg.Consensus.Store().List(object.KindSite, "", "") {
		site, err := object.Decode[ingress.Site](row)
		if err != nil {
			return err
		}

		spec := &site.Spec
		requests := spec.Owner == record.Name && spec.Issuer != "" && spec.Host != route.AnyHost
		if requests && !slices.Contains(record.Hosts, spec.Host) && len(record.Hosts) < maxHosts {
			record.Hosts = append(record.Hosts, spec.Host)
		}
	}
	if len(record.Hosts) == known {
		return nil
	}

	return t.Store.Previews().UpdateCopy(ctx, record.Name, func(current *cluster.ProjectCopy) bool {
		current.Hosts = record.Hosts
		return true
	})
}

// removeCertificates deletes the Secrets with the certificates and keys of a copy's hosts, and reports
// whether it has finished. The certificate controller then deletes each TLSCertificate, as soon as its
// orders no longer count toward the CA's rate limits.
func (t *Term) removeCertificates(ctx context.Context, record *cluster.ProjectCopy) (done bool, err error) {
	rows := t.Cfg.Consensus.Store()
	done = true

	for _, host := range record.Hosts {
		if row, exists := rows.Get(state.Key{Kind: object.KindSite, Name: ingress.SiteName(host)}); exists {
			site, err := object.Decode[ingress.Site](row)
			if err != nil {
				return false, err
			}
			done = done && site.Spec.Owner != record.Name // another namespace may have the host now
			continue
		}

		// Until the certificate is unused, an order may be running that would store it again.
		if row, exists := rows.Get(state.Key{Kind: object.KindTLSCertificate, Name: ingress.SiteName(host)}); exists {
			certificate, err := object.Decode[ingress.TLSCertificate](row)
			if err != nil {
				return false, err
			}
			if !certificate.Spec.Unused {
				done = false
				continue
			}
		}

		key := state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: ingress.CertificateSecret(host)}
		change := store.Change{Key: key, Delete: &store.DeleteOptions{Direct: true}}
		if _, err := t.Store.Change(ctx, store.Cluster(t.Cfg.Name), store.Options{}, change); err != nil {
			return false, err
		}
	}

	return done, nil
}

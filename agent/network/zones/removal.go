package zones

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/network/route"
)

// maxListedHosts limits the hosts in a RemovalNote.
const maxListedHosts = 5

// RemovalNote describes the DNS records that the user may have to delete when a node is removed. It
// returns "" if there can be none.
func RemovalNote(r Reader, node *corev1.Node, now time.Time) string {
	if floating, _ := routernet.Address(r); floating.IsValid() { // the router does not listen on the node's addresses
		return ""
	}

	addresses, _ := PublicAddresses(node) // the status reports an invalid annotation
	if own := networking.NodeIP(node); own.IsValid() && !slices.Contains(addresses, own) {
		addresses = append(addresses, own)
	}
	hosts := unmanagedHosts(r, now)
	if len(hosts) == 0 || len(addresses) == 0 {
		return ""
	}

	var texts []string
	for _, a := range addresses {
		texts = append(texts, a.String())
	}
	list := strings.Join(hosts[:min(len(hosts), maxListedHosts)], ", ")
	if more := len(hosts) - maxListedHosts; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("skein does not update the DNS records of %s; delete any that point at %s before you give up the server", list, strings.Join(texts, " or "))
}

// unmanagedHosts returns the sorted hosts whose records do not follow the nodes.
func unmanagedHosts(r Reader, now time.Time) (hosts []string) {
	managed := map[string]bool{}
	for _, z := range List(r) {
		for _, report := range NewPlan(r, z, now).Reports(z) {
			managed[report.Name] = report.Problem == "" && z.Status.Error == ""
		}
	}

	for _, row := range r.List(object.KindSite, "", "") {
		site, err := object.Decode[ingress.Site](row)
		if err != nil {
			continue // the Ingress controller reports it
		}

		host := site.Spec.Host
		_, notAddress := netip.ParseAddr(host)
		if notAddress != nil && host != route.AnyHost && !strings.HasSuffix("."+host, ".localhost") && !managed[host] {
			hosts = append(hosts, host)
		}
	}
	return sorted(hosts)
}

package printer

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/network/route"
)

func (d *description) ingress(ing *networkingv1.Ingress) {
	d.put("Class", kind.OrNone(kind.OneLine(ingress.ClassName(ing))))
	d.put("Address", kind.OrNone(strings.Join(ingress.Addresses(ing), ", ")))
	var certificates []string
	table := [][]string{{"HOST", "PATH", "TYPE", "BACKEND", "PROBLEM"}}
	for _, h := range d.related.Hosts {
		host := cmp.Or(h.Name, "*")
		switch site := h.Site; {
		case site == nil:
		case site.Secret != "":
			certificates = append(certificates, host+": secret "+site.Secret)
		case site.Issuer != "":
			certificates = append(certificates, host+": tlscertificate "+ingress.SiteName(h.Name)+" (issuer "+string(site.Issuer)+")")
		}
		if h.Use == ingress.Alias && len(h.Rules) > 0 {
			table = append(table, []string{host, "", "Alias", "the rules for " + route.HostText(h.Target), ""})
			continue
		}
		for _, r := range h.Rules {
			table = append(table, []string{host, kind.OneLine(r.Path), r.TypeText(), backendText(&r), kind.OneLine(r.Problem)})
		}
	}
	d.putList("TLS", certificates)
	if len(table) == 1 {
		d.put("Rules", kind.None)
		return
	}
	if !slices.ContainsFunc(table[1:], func(row []string) bool { return row[4] != "" }) {
		for i := range table {
			table[i] = table[i][:4]
		}
	}
	d.title("Rules")
	d.table(table)
	d.end()
}

func backendText(r *route.Rule) string {
	if to := r.Options.Redirect; to != nil {
		return "redirect (" + strconv.Itoa(to.Code) + ") to " + to.URL
	}
	return r.Service + ":" + r.Port
}

func (d *description) router(r *ingress.Router) {
	s := &r.Spec
	d.put("Address", cmp.Or(s.Address, "all addresses of every node"))
	d.putList("Trusted proxies", s.TrustedProxies)
	d.putList("PROXY protocol from", s.ProxyProtocol)
	d.put("Access log", strconv.FormatBool(s.AccessLog))
	if s.UnderscoresInHeaders {
		d.put("Underscores in headers", "true")
	}
	if s.HSTS != "" {
		d.put("HSTS", s.HSTS)
	}
	var shared []string
	for _, h := range s.SharedHosts {
		shared = append(shared, route.HostText(h.Host)+": "+strings.Join(h.Namespaces, ", "))
	}
	d.putList("Shared hosts", shared)
	d.put("ACME directory", cmp.Or(s.ACME.Directory, "<default>"))
	d.put("ACME email", kind.OrNone(s.ACME.Email))
	if n := strings.Count(s.ACME.CABundle, "-----BEGIN CERTIFICATE-----"); n > 0 {
		d.put("ACME CA bundle", kind.Count(n, "certificate"))
	}
}

package compose

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
)

// usesTraefikLabels reports whether the file opts in, with x-skein, to converting Traefik labels to
// Ingresses. The conversion is opt-in because skein's router would otherwise take ports 80 and 443
// from a Traefik service in the same project.
func (c *converter) usesTraefikLabels() bool {
	options, _ := c.project.Extensions[extensionKey].(map[string]any)
	return options[traefikKey] == true || options[traefikKey] == "true"
}

// traefikOptions returns the values of a service's labels that have the form PREFIX NAME.OPTION,
// keyed by NAME and then by OPTION. The keys are lowercased, because Traefik ignores their case.
func traefikOptions(s types.ServiceConfig, prefix string) map[string]map[string]string {
	out := map[string]map[string]string{}
	for key, value := range allLabels(s) {
		key = strings.ToLower(key)
		if key == "traefik.enable" && strings.EqualFold(value, "false") {
			return nil
		}
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			name, option, _ := strings.Cut(rest, ".")
			if out[name] == nil {
				out[name] = map[string]string{}
			}
			out[name][option] = value
		}
	}
	return out
}

func traefikRouters(s types.ServiceConfig) map[string]map[string]string {
	return traefikOptions(s, "traefik.http.routers.")
}

const ownTraefikAdvice = `to keep them, remove "traefik: true" and run Traefik itself, with the discovery socket`

// traefikRoutes converts the Traefik routers of all services, if the file opts in.
//
// A router that cannot be converted may be the one that restricts access to part of a site. Other
// routers for the same service or the same hosts would then make that part public, so they are
// dropped too.
func (c *converter) traefikRoutes() map[string][]route {
	if !c.usesTraefikLabels() {
		return nil
	}
	routes := map[string][]route{}
	blocked := map[string]bool{}
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		routers := traefikRouters(s)
		usable := true
		for _, router := range sortedKeys(routers) {
			r, reason := c.traefikRoute(s, router, routers[router])
			if reason == "" {
				routes[name] = addRoute(routes[name], r)
				continue
			}
			c.warn(r.at, "the Traefik router %s is not used, because %s; all Traefik routers of %s are ignored; %s", router, reason, name, ownTraefikAdvice)
			usable = false
			for _, m := range quotedHost().FindAllStringSubmatch(strings.ToLower(routers[router]["rule"]), -1) {
				blocked[m[1]] = true
			}
		}
		if !usable {
			delete(routes, name)
		}
	}
	for name, all := range routes {
		routes[name] = slices.DeleteFunc(all, func(r route) bool {
			i := slices.IndexFunc(r.matches, func(m match) bool { return blocked[m.host] })
			if i >= 0 {
				c.warn(r.at, "the Traefik router %s is not used, because another router for the host %s is not supported", r.name, r.matches[i].host)
			}
			return i >= 0 || len(r.matches) == 0
		})
	}
	return routes
}

var quotedHost = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("[`\"]([a-z0-9.-]+)[`\"]") })

// addRoute appends r to routes and removes duplicate matches. Files often have one router for HTTP
// and one for HTTPS with the same rule. The route with TLS then keeps the match and serves both
// protocols.
func addRoute(routes []route, r route) []route {
	for i := range routes {
		loser := &r
		winner := &routes[i]
		if winner.tls == "off" && loser.tls != "off" {
			loser, winner = winner, loser
		}
		loser.matches = slices.DeleteFunc(loser.matches, func(m match) bool { return slices.Contains(winner.matches, m) })
	}
	return append(routes, r)
}

// traefikRoute converts one router, or returns why it cannot be converted.
func (c *converter) traefikRoute(s types.ServiceConfig, name string, options map[string]string) (r route, reason string) {
	r = route{name: objectName(name), at: c.labelLine(s, "traefik.http.routers."+name+".rule"), tls: "off"}
	if _, own := allLabels(s)["traefik.http.routers."+name+".rule"]; !own && len(s.Labels) > 0 {
		r.at = c.sources.at("services", s.Name, "labels")
	}
	redirects := false
	for _, option := range sortedKeys(options) {
		values := strings.FieldsFunc(strings.ToLower(options[option]), func(r rune) bool { return r == ',' || r == ' ' })
		switch {
		case option == "middlewares":
			if i := slices.IndexFunc(values, func(m string) bool { return !c.redirectsToHTTPS(m) }); i >= 0 {
				return r, "skein does not support its middleware " + values[i]
			}
			redirects = len(values) > 0
		case option == "entrypoints":
			for _, entry := range values {
				if slices.Contains([]string{"websecure", "web-secure", "https"}, entry) {
					r.tls = "auto"
				} else if entry != "web" && entry != "http" {
					return r, "its entry point " + entry + " might be private"
				}
			}
		case option == "tls" && slices.Equal(values, []string{"false"}):
		case option == "tls", option == "tls.certresolver", strings.HasPrefix(option, "tls.domains"):
			r.tls = "auto"
		case option == "rule", option == "service", option == "priority", option == "rulesyntax", strings.HasPrefix(option, "observability."):
		default:
			return r, "skein does not support its option " + option
		}
	}
	if setting := c.entryPointMiddleware(); setting != "" {
		return r, fmt.Sprintf("skein does not support the middleware in %s", setting)
	}
	var ok bool
	if r.matches, ok = parseTraefikRule(options["rule"]); !ok {
		return r, "its rule is not a combination of Host() with Path() or PathPrefix()"
	}
	if redirects && r.tls == "off" {
		r.matches = nil // this router only redirects, and skein already redirects to HTTPS
		return r, ""
	}
	return r, traefikBackend(s, strings.ToLower(options["service"]), &r)
}

// traefikBackend sets the port and the protocol of r from the Traefik service with the given name
// in the labels of s. If that is not possible, it returns the reason.
func traefikBackend(s types.ServiceConfig, name string, r *route) (reason string) {
	services := traefikOptions(s, "traefik.http.services.")
	name = strings.TrimSuffix(name, "@docker")
	switch {
	case name == "" && len(services) > 1:
		return "it does not specify which Traefik service to use"
	case name == "" && len(services) == 1:
		name = sortedKeys(services)[0]
	case name != "" && services[name] == nil:
		return "its service " + name + " is not defined in the same service's labels"
	}
	r.port = services[name]["loadbalancer.server.port"]
	r.portKey = "traefik.http.services." + cmp.Or(name, r.name) + ".loadbalancer.server.port"
	r.annotations = map[string]string{}
	protocols := map[string]string{"https": "HTTPS", "h2c": "GRPC"}
	put(r.annotations, nginxPrefix+"backend-protocol", protocols[services[name]["loadbalancer.server.scheme"]])
	for option, value := range services[name] {
		if strings.HasPrefix(option, "loadbalancer.sticky") && value != "false" {
			r.annotations[nginxPrefix+"affinity"] = "cookie"
		}
	}
	return ""
}

// redirectsToHTTPS reports whether the project defines a middleware that only redirects to HTTPS.
func (c *converter) redirectsToHTTPS(middleware string) bool {
	found := false
	for _, s := range c.project.Services {
		for option, value := range traefikOptions(s, "traefik.http.middlewares.")[strings.TrimSuffix(middleware, "@docker")] {
			if !strings.HasPrefix(option, "redirectscheme.") {
				return false
			}
			found = found || option == "redirectscheme.scheme" && value == "https"
		}
	}
	return found
}

var entryPointSetting = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)entrypoints[._][\w-]+[._]http[._](middlewares|tls[._]options)`)
})

// entryPointMiddleware looks for a Traefik container in the project that restricts all routers of
// an entry point with a middleware or TLS options. It returns the name of that setting, or "".
func (c *converter) entryPointMiddleware() string {
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		if found := entryPointSetting().FindString(strings.Join(slices.Concat(s.Command, sortedKeys(s.Environment)), " ")); found != "" {
			return found
		}
	}
	return ""
}

// Package proxylabel reads the host names and the ports in the container labels that configure Traefik
// and caddy-docker-proxy.
package proxylabel

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A Site is a route from a proxy to a container. A field is zero if the labels do not specify it.
type Site struct {
	Host string
	Port int32
}

// Sites are the routes to one container.
type Sites []Site

// HasPort reports whether a label names a port.
func (sites Sites) HasPort(port int32) bool {
	return slices.ContainsFunc(sites, func(s Site) bool { return s.Port == port })
}

// HostOf returns the host name under which the proxy requests a port, or "".
func (sites Sites) HostOf(port int32) string {
	for _, candidate := range []int32{port, 0} {
		for _, s := range sites {
			if s.Port == candidate && s.Host != "" {
				return s.Host
			}
		}
	}
	return ""
}

const hostName = `([a-z0-9][-a-z0-9.]{0,252})`

var (
	traefikRule = pattern(`^traefik\.http\.routers\.([^.]+)\.rule$`)
	traefikPort = pattern(`^traefik\.http\.services\.([^.]+)\.loadbalancer\.server\.port$`)
	traefikHost = pattern("(?:^|[^!\\w])host\\(\\s*[`\"]" + hostName + "[`\"]")
	caddyProxy  = pattern(`^(caddy(?:_\d+)?)\..*reverse_proxy(?:_\d+)?$`)
	caddyPort   = pattern(`\{\{\s*upstreams\s+(?:\w+\s+)?(\d+)\s*\}\}`)
	caddyHost   = pattern(`^(?:https?://)?` + hostName + `(?:$|[:,/ ])`)
)

// pattern returns a function that returns the first group of a regular expression, or "".
func pattern(expr string) func(text string) string {
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
	return func(text string) string {
		if groups := compiled().FindStringSubmatch(text); groups != nil {
			return groups[1]
		}
		return ""
	}
}

// Parse returns the sites in the union of some sets of labels. It skips labels that it cannot read.
func Parse(sets ...map[string]string) Sites {
	labels := map[string]string{}
	for _, set := range sets {
		for key, value := range set {
			labels[strings.ToLower(key)] = strings.ToLower(value)
		}
	}

	sites := slices.Concat(traefikSites(labels), caddySites(labels))
	return slices.DeleteFunc(sites, func(s Site) bool { return s == Site{} })
}

func traefikSites(labels map[string]string) (sites Sites) {
	if labels["traefik.enable"] == "false" {
		return nil
	}

	keys := slices.Sorted(maps.Keys(labels))
	ports := map[string]int32{}
	for _, key := range keys {
		if service := traefikPort(key); service != "" {
			ports[service] = parsePort(labels[key])
			sites = append(sites, Site{Port: ports[service]})
		}
	}
	if len(sites) == 1 { // a router need not name the only service
		ports[""] = sites[0].Port
	}

	for _, key := range keys {
		if router := traefikRule(key); router != "" {
			service := strings.TrimSuffix(labels["traefik.http.routers."+router+".service"], "@docker")
			sites = append(sites, Site{Host: traefikHost(labels[key]), Port: ports[service]})
		}
	}
	return sites
}

func caddySites(labels map[string]string) (sites Sites) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if block := caddyProxy(key); block != "" {
			sites = append(sites, Site{Host: caddyHost(labels[block]), Port: parsePort(caddyPort(labels[key]))})
		}
	}
	return sites
}

func parsePort(text string) int32 {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return int32(port)
}

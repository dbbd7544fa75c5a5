package kube

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strings"

	discoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/version"
)

// aggregatedType is the media type of the document that describes all groups at once.
const aggregatedType = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"

// A listedGroup is an API group that has at least one listed resource.
type listedGroup struct {
	name      string
	versions  []string // the preferred version first
	endpoints map[string][]*endpoint
	remote    map[string][]metav1.APIResource // the sorted resources of the aggregated versions
}

// listGroups returns the listed groups. If several have a resource of the same name, clients use
// the first one.
func listGroups(endpoints []*endpoint) []*listedGroup {
	var out []*listedGroup
	for _, e := range endpoints {
		if e.res.Listed != nil && !e.res.Listed() {
			continue
		}
		i := slices.IndexFunc(out, func(g *listedGroup) bool { return g.name == e.res.Group })
		if i < 0 {
			i = len(out)
			out = append(out, &listedGroup{name: e.res.Group, endpoints: map[string][]*endpoint{}})
		}
		g := out[i]
		if g.endpoints[e.res.Version] == nil {
			g.versions = append(g.versions, e.res.Version)
		}
		g.endpoints[e.res.Version] = append(g.endpoints[e.res.Version], e)
	}
	for _, g := range out {
		slices.SortFunc(g.versions, func(a, b string) int { return version.CompareKubeAwareVersionStrings(b, a) })
	}
	if i := slices.IndexFunc(out, func(g *listedGroup) bool { return g.name == "extensions" }); i >= 0 {
		removed := out[i] // all of its resources have moved to other groups
		out = append(slices.Delete(out, i, i+1), removed)
	}
	return out
}

// serveDiscovery serves /api, /apis and the paths of their groups and versions.
func (s *Server) serveDiscovery(w http.ResponseWriter, r *http.Request, route *Route) error {
	parts := strings.Split(strings.Trim(r.URL.Path, "/"), "/")
	if parts[0] != "api" && parts[0] != "apis" {
		return errNoSuchPath
	}
	core := parts[0] == "api"
	endpoints := s.builtin().ordered
	if !core && (len(parts) == 1 || strings.Contains(parts[1], ".")) {
		catchUp := s.catchUpIfLed
		if len(parts) > 1 && !s.builtin().groups[parts[1]] && !s.customCatalog().groups[parts[1]] {
			catchUp = s.catchUp // clients remember that a group does not exist
		}
		if err := catchUp(r.Context()); err != nil {
			return err
		}
		if api := s.aggregatedAPI(r.URL.Path); api != nil { // the node has just learned of it
			return s.proxy(w, r, route, api)
		}
		endpoints = slices.Concat(endpoints, s.customCatalog().ordered)
	}
	groups := slices.DeleteFunc(listGroups(endpoints), func(g *listedGroup) bool { return core != (g.name == "") })
	if !core && len(parts) <= 2 {
		groups = s.addAggregated(r.Context(), groups, strings.Join(parts[1:], ""))
	}
	if len(parts) == 1 {
		w.Header().Set("Vary", "Accept")
		if acceptsAggregated(r.Header.Get("Accept")) {
			return serveAggregated(w, r, groups)
		}
		if core {
			writeJSON(w, http.StatusOK, metav1.APIVersions{
				TypeMeta: metav1.TypeMeta{Kind: "APIVersions"}, Versions: []string{"v1"},
				ServerAddressByClientCIDRs: []metav1.ServerAddressByClientCIDR{{ClientCIDR: "0.0.0.0/0", ServerAddress: r.Host}},
			})
			return nil
		}
		list := metav1.APIGroupList{TypeMeta: metav1.TypeMeta{Kind: "APIGroupList", APIVersion: "v1"}, Groups: []metav1.APIGroup{}}
		for _, g := range groups {
			list.Groups = append(list.Groups, g.describe())
		}
		writeJSON(w, http.StatusOK, list)
		return nil
	}
	if core {
		parts = slices.Insert(parts, 1, "")
	}
	i := slices.IndexFunc(groups, func(g *listedGroup) bool { return g.name == parts[1] })
	switch {
	case i >= 0 && len(parts) == 2:
		group := groups[i].describe()
		group.TypeMeta = metav1.TypeMeta{Kind: "APIGroup", APIVersion: "v1"}
		writeJSON(w, http.StatusOK, group)
	case i >= 0 && len(parts) == 3 && groups[i].endpoints[parts[2]] != nil:
		writeJSON(w, http.StatusOK, groups[i].resources(parts[2]))
	default:
		return errNoSuchPath
	}
	return nil
}

func acceptsAggregated(accept string) bool {
	for entry := range strings.SplitSeq(accept, ",") {
		media, params, err := mime.ParseMediaType(entry)
		if err == nil && media == "application/json" && params["g"] == discoveryv2.GroupName && params["v"] == "v2" && params["as"] == "APIGroupDiscoveryList" {
			return true
		}
	}
	return false
}

func (g *listedGroup) describe() metav1.APIGroup {
	out := metav1.APIGroup{Name: g.name}
	for _, v := range g.versions {
		out.Versions = append(out.Versions, metav1.GroupVersionForDiscovery{GroupVersion: g.name + "/" + v, Version: v})
	}
	out.PreferredVersion = out.Versions[0]
	return out
}

func (g *listedGroup) resources(v string) metav1.APIResourceList {
	gv := schema.GroupVersion{Group: g.name, Version: v}
	out := metav1.APIResourceList{TypeMeta: metav1.TypeMeta{Kind: "APIResourceList", APIVersion: "v1"}, GroupVersion: gv.String()}
	if remote, ok := g.remote[v]; ok {
		out.APIResources = remote
		return out
	}
	for _, e := range g.endpoints[v] {
		res := e.res
		item := metav1.APIResource{Name: res.Resource, Namespaced: res.Namespaced, Kind: res.Kind.Kind, Verbs: e.verbs, ShortNames: res.ShortNames, Categories: res.Categories}
		if res.Subresource == "" {
			item.SingularName = res.Singular()
		} else {
			item.Name += "/" + res.Subresource
		}
		if res.Kind.GroupVersion() != gv {
			item.Group = res.Kind.Group
			item.Version = res.Kind.Version
		}
		out.APIResources = append(out.APIResources, item)
	}
	slices.SortFunc(out.APIResources, func(a, b metav1.APIResource) int { return strings.Compare(a.Name, b.Name) })
	return out
}

func serveAggregated(w http.ResponseWriter, r *http.Request, groups []*listedGroup) error {
	list := discoveryv2.APIGroupDiscoveryList{
		TypeMeta: metav1.TypeMeta{Kind: "APIGroupDiscoveryList", APIVersion: discoveryv2.SchemeGroupVersion.String()},
		Items:    []discoveryv2.APIGroupDiscovery{},
	}
	for _, g := range groups {
		group := discoveryv2.APIGroupDiscovery{ObjectMeta: metav1.ObjectMeta{Name: g.name}}
		for _, v := range g.versions {
			group.Versions = append(group.Versions, g.aggregated(v))
		}
		list.Items = append(list.Items, group)
	}
	body, err := json.Marshal(list)
	if err != nil {
		return err
	}
	tag := fmt.Sprintf(`"%X"`, sha256.Sum256(body))
	w.Header().Set("ETag", tag)
	w.Header().Set("Cache-Control", "public")
	if r.Header.Get("If-None-Match") == tag {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	w.Header().Set("Content-Type", aggregatedType)
	_, _ = w.Write(body) // the client may have disconnected
	return nil
}

func (g *listedGroup) aggregated(v string) discoveryv2.APIVersionDiscovery {
	out := discoveryv2.APIVersionDiscovery{Version: v, Freshness: discoveryv2.DiscoveryFreshnessCurrent}
	parents := map[string]int{}                        // indexes in out.Resources
	for _, item := range g.resources(v).APIResources { // sorted, so a resource precedes its subresources
		kind := &metav1.GroupVersionKind{Group: item.Group, Version: item.Version, Kind: item.Kind}
		scope := discoveryv2.ScopeCluster
		if item.Namespaced {
			scope = discoveryv2.ScopeNamespace
		}
		if name, sub, ok := strings.Cut(item.Name, "/"); ok {
			if _, listed := parents[name]; !listed { // a metrics adapter has only subresources; clients skip a parent without a kind
				parents[name] = len(out.Resources)
				out.Resources = append(out.Resources, discoveryv2.APIResourceDiscovery{Resource: name, ResponseKind: &metav1.GroupVersionKind{}, Scope: scope, Verbs: []string{}})
			}
			parent := &out.Resources[parents[name]]
			parent.Subresources = append(parent.Subresources, discoveryv2.APISubresourceDiscovery{Subresource: sub, ResponseKind: kind, Verbs: item.Verbs})
			continue
		}
		parents[item.Name] = len(out.Resources)
		out.Resources = append(out.Resources, discoveryv2.APIResourceDiscovery{
			Resource: item.Name, ResponseKind: kind, Scope: scope, SingularResource: item.SingularName,
			Verbs: item.Verbs, ShortNames: item.ShortNames, Categories: item.Categories,
		})
	}
	return out
}

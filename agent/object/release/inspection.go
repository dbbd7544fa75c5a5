package release

import (
	"maps"
	"slices"
)

// An Inspection is what the Pods of a project offer to their clients at one moment.
type Inspection struct {
	// Ports has the sorted TCP ports on which all running Pods of a service listen, by service.
	Ports map[string][]int32 `json:"ports,omitempty"`
	Pages []Page             `json:"pages,omitempty"`

	// Detailed is false in a baseline that was stored before 0.7.0, which lacks the following fields.
	Detailed bool `json:"detailed,omitempty"`
	// Unused has those of Ports that no client is known to use.
	Unused map[string][]int32 `json:"unused,omitempty"`
	// UDPPorts has the sorted UDP ports that a service declares and has bound, by service.
	UDPPorts map[string][]int32 `json:"udpPorts,omitempty"`
	// Neighbors has ServiceActivity.Neighbors by service.
	Neighbors map[string][]string `json:"neighbors,omitempty"`
	Check     PageCheck           `json:"check,omitzero"`
	// Unchecked describes the parts of the project that no check covers.
	Unchecked []string `json:"unchecked,omitempty"`
}

// OpenPorts has the sorted ports that all running Pods of a service have open, by service.
type OpenPorts struct {
	TCP map[string][]int32
	UDP map[string][]int32 // includes the sockets of clients
	// UDPUnknown has the services with a Pod whose node does not report UDP sockets.
	UDPUnknown map[string]bool
}

// Page returns the page with an address, or nil.
func (in *Inspection) Page(address string) *Page {
	i := slices.IndexFunc(in.Pages, func(p Page) bool { return p.Address == address })
	if i < 0 {
		return nil
	}
	return &in.Pages[i]
}

// AllNeighbors returns the sorted servers in other projects that any service uses.
func (in *Inspection) AllNeighbors() []string {
	servers := slices.Concat(slices.Collect(maps.Values(in.Neighbors))...)
	slices.Sort(servers)
	return slices.Compact(servers)
}

// A Page is the response to a request for the front page of a site.
type Page struct {
	Address string `json:"address"` // host and path
	Service string `json:"service"`
	Status  int    `json:"status,omitempty"` // 0 if there was no response

	// The following fields are set if the Inspection is Detailed.
	Port    int32       `json:"port,omitempty"` // of the container; 0 if skein's router serves the page
	TLS     bool        `json:"tls,omitempty"`  // on Port
	Content PageContent `json:"content,omitzero"`
	// Check is the site's response to a PageCheck. It is nil if that was not requested.
	Check *CheckResponse `json:"check,omitempty"`
}

// PageContent summarizes a page. In a baseline, a field is zero if it differed between two requests.
type PageContent struct {
	Path  string `json:"path,omitempty"`  // after the redirects, without a query or parameters
	Type  string `json:"type,omitempty"`  // the media type
	Title string `json:"title,omitempty"` // printable and shortened
	Size  int64  `json:"size,omitempty"`  // of the uncompressed body
	// Partial is true if the body has not ended within the limits, so that Size is a lower bound.
	Partial bool `json:"partial,omitempty"`
}

// A PageCheck is a user's test of a site. It replaces the comparison of the front pages.
type PageCheck struct {
	Path string `json:"path"`
	Text string `json:"text"` // that the response must contain
}

// A CheckResponse is the response to the request of a PageCheck.
type CheckResponse struct {
	Status  int  `json:"status,omitempty"` // 0 if there was no response
	HasText bool `json:"hasText,omitempty"`
}

// Passes reports whether the request has succeeded with the text. r may be nil.
func (r *CheckResponse) Passes() bool { return r != nil && r.Status/100 == 2 && r.HasText }

// A PageQuery selects the pages to request.
type PageQuery struct {
	// Baseline limits the requests to the pages that can show a new error. It is nil for the earlier version.
	Baseline *Inspection

	// Detailed requests the content of the pages. The following fields need it.
	Detailed bool
	Open     map[string][]int32 // the present Inspection.Ports
	Check    PageCheck
}

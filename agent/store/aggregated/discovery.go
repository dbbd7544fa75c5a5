package aggregated

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	v1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	discoveryTimeout = 5 * time.Second
	// These are the times for which a node reuses a server's list of resources, and its failure.
	discoveryLifetime = 30 * time.Second
	failureLifetime   = 5 * time.Second
)

// discovery holds the last result of listing a server's resources.
type discovery struct {
	mu        sync.Mutex // held during the request, so that concurrent callers share it
	resources []metav1.APIResource
	err       error
	expires   time.Time
	version   string // of the APIService; a new condition makes the result obsolete
}

// Resources returns the resources of api, which the caller must not modify. The result may be up to
// 30 seconds old. It returns within a few seconds.
func (c *Client) Resources(ctx context.Context, api *apiregistration.APIService) ([]metav1.APIResource, error) {
	s, err := c.server(ctx, api)
	if err != nil {
		return nil, err
	}
	d := &s.discovery
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().After(d.expires) || d.version != api.ResourceVersion {
		d.resources, d.err = c.fetchResources(context.WithoutCancel(ctx), api)
		d.expires = time.Now().Add(discoveryLifetime)
		d.version = api.ResourceVersion
		if d.err != nil {
			d.expires = time.Now().Add(failureLifetime)
		}
	}
	return d.resources, d.err
}

func (c *Client) fetchResources(ctx context.Context, api *apiregistration.APIService) ([]metav1.APIResource, error) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	var list metav1.APIResourceList
	if err := c.Get(ctx, api, &list, nil); err != nil {
		return nil, err
	}
	slices.SortStableFunc(list.APIResources, func(a, b metav1.APIResource) int { return strings.Compare(a.Name, b.Name) })
	return list.APIResources, nil
}

// Endpoints returns a text that changes when the ready endpoints of api do.
func (c *Client) Endpoints(api *apiregistration.APIService) string {
	if !apiregistration.Remote(api) {
		return ""
	}
	addresses, err := c.cfg.Services.Addresses(serviceOf(api))
	slices.Sort(addresses)
	return fmt.Sprint(addresses, err)
}

// Check returns the condition Available of api, without a time. The reasons are those of Kubernetes,
// except for DefinedLocally.
func (c *Client) Check(ctx context.Context, api *apiregistration.APIService) v1.APIServiceCondition {
	condition := func(status v1.ConditionStatus, reason, message string) v1.APIServiceCondition {
		return v1.APIServiceCondition{Type: v1.Available, Status: status, Reason: reason, Message: webhook.Printable(message, 2*maxMessage)}
	}
	if !apiregistration.Remote(api) {
		return condition(v1.ConditionTrue, "Local", "Local APIServices are always available")
	}
	if name := c.definitionOf(api); name != "" {
		return condition(v1.ConditionFalse, apiregistration.ReasonDefinedLocally, "the CustomResourceDefinition "+name+" serves this version; delete one of the two")
	}
	ref := serviceOf(api)
	if _, err := c.cfg.Services.Addresses(ref); err != nil {
		if _, ok := c.cfg.State().Get(state.Key{Kind: object.KindService, Namespace: ref.Namespace, Name: ref.Name}); !ok {
			return condition(v1.ConditionFalse, apiregistration.ReasonServiceNotFound, err.Error())
		}
		return condition(v1.ConditionFalse, "MissingEndpoints", err.Error())
	}
	if _, err := c.fetchResources(ctx, api); err != nil {
		return condition(v1.ConditionFalse, "FailedDiscoveryCheck", "GET "+Path(api)+": "+err.Error())
	}
	return condition(v1.ConditionTrue, "Passed", "all checks passed")
}

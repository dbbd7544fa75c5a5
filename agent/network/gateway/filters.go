package gateway

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/internal/network/route"
)

// filters converts the filters of a rule, or of a backend if options is nil. If problem is set,
// requests must fail: the filter that cannot be applied may be one that restricts access.
func (t *translator) filters(list []gatewayv1.HTTPRouteFilter, options *route.Options) (out route.Filters, problem string) {
	for i := range list {
		switch f := &list[i]; {
		case f.RequestHeaderModifier != nil:
			out.RequestHeaders = t.headerChanges(f.RequestHeaderModifier, &problem)
		case f.ResponseHeaderModifier != nil:
			out.ResponseHeaders = t.headerChanges(f.ResponseHeaderModifier, &problem)
		case f.RequestRedirect != nil:
			r := f.RequestRedirect
			out.Redirect = urlChange(r.Hostname, r.Path)
			out.Redirect.Scheme = text(r.Scheme, "")
			out.Redirect.Port = ptr.Deref(r.Port, 0)
			out.Redirect.Code = ptr.Deref(r.StatusCode, 0)
		case f.URLRewrite != nil:
			out.Rewrite = urlChange(f.URLRewrite.Hostname, f.URLRewrite.Path)
		case f.RequestMirror != nil:
			if target, issue := t.model.backend(t.route, &f.RequestMirror.BackendRef); issue != nil {
				t.unresolved(issue) // requests are served without the mirror
			} else {
				out.Mirrors = append(out.Mirrors, route.Mirror{Target: target, Fraction: fraction(f.RequestMirror)})
			}
		case f.CORS != nil && options != nil:
			options.CORS = cors(f.CORS)
		case f.CORS != nil:
			t.ignore("a CORS filter on a backend")
		case f.ExtensionRef != nil:
			problem = t.unresolved(newIssue(gatewayv1.RouteReasonInvalidKind, "filters of kind %s are not supported", f.ExtensionRef.Kind))
		default:
			problem = t.invalid("the filter %s is not supported", f.Type)
		}
	}
	return out, problem
}

// httpFilters converts gRPC filters, which are a subset of the HTTP filters.
func httpFilters(list []gatewayv1.GRPCRouteFilter) (out []gatewayv1.HTTPRouteFilter) {
	for _, f := range list {
		out = append(out, gatewayv1.HTTPRouteFilter{
			Type: gatewayv1.HTTPRouteFilterType(f.Type), RequestHeaderModifier: f.RequestHeaderModifier,
			ResponseHeaderModifier: f.ResponseHeaderModifier, RequestMirror: f.RequestMirror, ExtensionRef: f.ExtensionRef,
		})
	}
	return out
}

func (t *translator) headerChanges(f *gatewayv1.HTTPHeaderFilter, problem *string) *route.HeaderChanges {
	convert := func(list []gatewayv1.HTTPHeader) (out []route.Header) {
		for _, h := range list {
			name := string(h.Name)
			if !httpguts.ValidHeaderFieldValue(h.Value) {
				*problem = t.invalid("the value of header %s contains a control character", name)
			} else if !slices.ContainsFunc(out, func(earlier route.Header) bool { return strings.EqualFold(earlier.Name, name) }) {
				out = append(out, route.Header{Name: name, Value: h.Value})
			}
		}
		return out
	}
	return &route.HeaderChanges{Set: convert(f.Set), Add: convert(f.Add), Remove: f.Remove}
}

func urlChange(host *gatewayv1.PreciseHostname, path *gatewayv1.HTTPPathModifier) *route.URLChange {
	change := &route.URLChange{Host: text(host, "")}
	if path != nil {
		change.Path = path.ReplaceFullPath
		change.Prefix = path.ReplacePrefixMatch
	}
	return change
}

func fraction(f *gatewayv1.HTTPRequestMirrorFilter) float64 {
	if f.Fraction != nil {
		return float64(f.Fraction.Numerator) / float64(max(1, ptr.Deref(f.Fraction.Denominator, 100)))
	}
	return float64(ptr.Deref(f.Percent, 100)) / 100
}

func cors(f *gatewayv1.HTTPCORSFilter) *route.CORS {
	return &route.CORS{
		Origins: texts(f.AllowOrigins), Methods: strings.Join(texts(f.AllowMethods), ", "), Headers: strings.Join(texts(f.AllowHeaders), ", "),
		ExposeHeaders: strings.Join(texts(f.ExposeHeaders), ", "), Credentials: ptr.Deref(f.AllowCredentials, false),
		MaxAge: time.Duration(f.MaxAge) * time.Second, Greedy: true,
	}
}

func texts[S ~string](list []S) (out []string) {
	for _, s := range list {
		out = append(out, string(s))
	}
	return out
}

package podapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// evict deletes a Pod if its PodDisruptionBudgets allow that.
func (s *server) evict(ctx context.Context, req resource.Request, obj runtime.Object) (runtime.Object, error) {
	eviction, ok := obj.(*policyv1.Eviction)
	if !ok {
		return nil, badRequest("the request body must be an Eviction")
	}
	if eviction.Name != req.Name {
		return nil, badRequest("name in URL does not match name in Eviction object")
	}
	given := cmp.Or(eviction.DeleteOptions, &metav1.DeleteOptions{})
	change, err := deletion(podKey(req), given)
	if err != nil {
		return nil, err
	}
	opts := store.Options{DryRun: len(given.DryRun) > 0 || req.DryRun}
	if _, err := s.pod(req); err != nil {
		return nil, err
	}
	by := s.Writer(ctx).From(store.FromKubernetes) // as in Kubernetes, webhooks see the Eviction but not the deletion
	blocked, err := s.Cfg.Evict(ctx, podKey(req), func() (uint64, error) {
		before, _ := s.Cfg.Consensus.Store().Get(podKey(req))
		result, err := s.Store.Change(ctx, by, opts, change)
		if after, _ := s.Cfg.Consensus.Store().Get(podKey(req)); opts.DryRun || after == before {
			return 0, err
		}
		return result.Version, err
	})
	if err != nil {
		return nil, err
	}
	if len(blocked) > 0 {
		// There is no Retry-After, because client-go would then retry instead of returning the error.
		refusal := apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
		for _, message := range blocked {
			refusal.ErrStatus.Details.Causes = append(refusal.ErrStatus.Details.Causes, metav1.StatusCause{Type: policyv1.DisruptionBudgetCause, Message: message})
		}
		return nil, refusal
	}
	return &metav1.Status{Status: metav1.StatusSuccess, Code: http.StatusCreated}, nil
}

func deletion(pod state.Key, in *metav1.DeleteOptions) (store.Change, error) {
	out := store.Deletion(pod, store.DeleteOptions{Grace: in.GracePeriodSeconds})
	if errs := validation.ValidateDeleteOptions(in); len(errs) > 0 {
		return out, apierrors.NewInvalid(schema.GroupKind{Group: metav1.GroupName, Kind: "DeleteOptions"}, "", errs)
	}
	if in.PropagationPolicy != nil {
		out.Delete.Propagation = *in.PropagationPolicy
	}
	preconditions := cmp.Or(in.Preconditions, &metav1.Preconditions{})
	if preconditions.UID != nil {
		out.Delete.UID = string(*preconditions.UID)
	}
	if version := preconditions.ResourceVersion; version != nil {
		var err error
		if out.Expect, err = strconv.ParseUint(*version, 10, 64); err != nil || out.Expect == 0 {
			return out, badRequest("invalid resourceVersion %q in the preconditions", *version)
		}
	}
	return out, nil
}

package reader

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metainternalversion "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/storage"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/consensus/state"
)

// latestVersion is the version in a continue token that continues in the latest state.
const latestVersion = -1

// List returns the objects that opts select, or one page of them. All pages of a list show the same
// state. An empty namespace selects all namespaces.
func (r *Reader) List(ctx context.Context, res *resource.Resource, namespace string, opts *metainternalversion.ListOptions) (runtime.Object, error) {
	index, start, err := r.listPosition(ctx, res, opts)
	if err != nil {
		return nil, err
	}
	q := newQuery(res, namespace, opts)
	var rows []*state.Row
	if opts.Continue != "" {
		rows = r.remainders.take(q.pageKey(opts.Continue))
	}
	if rows == nil {
		rows, err = q.rowsAt(r.cfg.Store, index, start)
	}
	if errors.Is(err, state.ErrCompacted) {
		return nil, expiredList(start)
	}
	if err != nil {
		return nil, err
	}
	var items []runtime.Object
	var last state.Key
	for len(rows) > 0 && (opts.Limit <= 0 || int64(len(items)) < opts.Limit) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		n := min(len(rows), batchSize(res))
		if opts.Limit > 0 {
			n = int(min(int64(n), opts.Limit-int64(len(items))))
		}
		if err := awaitMemory(ctx, rows[:n]...); err != nil {
			return nil, err
		}
		objs, err := r.views(ctx, res, rows[:n]...)
		if err != nil {
			return nil, err
		}
		for i, obj := range objs {
			if !q.matches(obj) {
				continue
			}
			if _, ok := obj.(runtime.Unstructured); !ok { // items of built-in kinds do not name their type
				obj.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{})
			}
			items = append(items, obj)
			last = rows[i].Key
		}
		rows = rows[n:]
	}
	list := res.NewList()
	if err := meta.SetList(list, items); err != nil {
		return nil, err
	}
	m, err := meta.ListAccessor(list)
	if err != nil {
		return nil, err
	}
	m.SetResourceVersion(strconv.FormatUint(index, 10))
	if len(rows) == 0 {
		return list, nil
	}
	token, err := storage.EncodeContinue(pathOf(last)+"\x00", "/", int64(index))
	if err != nil {
		return nil, err
	}
	m.SetContinue(token)
	r.remainders.put(q.pageKey(token), rows)
	if q.labels.Empty() && q.fields.Empty() {
		// This is an upper bound if some rows have no view. Kubernetes defines it as an estimate.
		m.SetRemainingItemCount(new(int64(len(rows))))
	}
	return list, nil
}

// listPosition returns the index at which to read a list, and the path at which the page starts.
func (r *Reader) listPosition(ctx context.Context, res *resource.Resource, opts *metainternalversion.ListOptions) (index uint64, start string, err error) {
	if opts.Continue == "" {
		version, err := r.await(ctx, res, opts.ResourceVersion)
		exact := opts.ResourceVersionMatch == metav1.ResourceVersionMatchExact || opts.ResourceVersionMatch == "" && opts.Limit > 0
		if version == 0 || !exact {
			version = r.cfg.Store.Index()
		}
		return version, "", err
	}
	if opts.ResourceVersion != "" && opts.ResourceVersion != "0" {
		return 0, "", apierrors.NewBadRequest("specifying resource version is not allowed when using continue")
	}
	start, version, err := storage.DecodeContinue(opts.Continue, "/")
	if err != nil {
		return 0, "", apierrors.NewBadRequest(fmt.Sprintf("invalid continue token: %v", err))
	}
	if version < 0 {
		return r.cfg.Store.Index(), start, nil
	}
	return uint64(version), start, r.awaitIndex(ctx, uint64(version))
}

// expiredList returns the error for a list whose version has been compacted. If the list has
// started, the error has a token with which the client can read the rest from the latest state.
func expiredList(start string) error {
	if start == "" {
		return apierrors.NewResourceExpired("The resourceVersion for the provided list is too old.")
	}
	token, err := storage.EncodeContinue(start, "/", latestVersion)
	if err != nil {
		return err
	}
	expired := apierrors.NewResourceExpired("The continue token is too old for a consistent list. Start a new list, " +
		"or use the token in this response to read the remaining items in their latest state.")
	expired.ErrStatus.Continue = token
	return expired
}

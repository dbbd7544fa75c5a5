package notifications

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxSilenceSeconds = 366 * 24 * 60 * 60
	maxSilences       = 100
)

// SilenceNotifications creates, replaces or ends a silence. It also deletes expired silences.
func (s *Server) SilenceNotifications(ctx context.Context, req *skeinv1.SilenceNotificationsRequest) (*skeinv1.SilenceNotificationsResponse, error) {
	if req.GetSeconds() < 0 || req.GetSeconds() > maxSilenceSeconds {
		return nil, backend.BadRequest("a silence can last at most one year")
	}
	spec, key, err := s.silenceScope(req.GetObject())
	if err != nil {
		return nil, err
	}
	stored := s.Cfg.Consensus.Store()
	now := s.Cfg.Now()
	if _, exists := stored.Get(key); !exists && key.Kind != "" && req.GetSeconds() > 0 {
		return nil, backend.NoSuchObject(backend.RefOf(key))
	}
	spec.Until = metav1.NewTime(now.Add(time.Duration(req.GetSeconds()) * time.Second)).Rfc3339Copy()
	sum := sha256.Sum256([]byte(spec.Namespace + "\x00" + spec.Object))
	next := &cluster.NotificationSilence{ObjectMeta: s.NewMeta("", fmt.Sprintf("%x", sum[:8])), Spec: spec}
	if _, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, silenceChange(stored, next, now)); err != nil {
		return nil, err
	}
	return &skeinv1.SilenceNotificationsResponse{Silence: silenceInfo(&spec)}, nil
}

func silenceChange(stored *state.Store, next *cluster.NotificationSilence, now time.Time) store.Change {
	c := store.Change{Key: object.KeyOf(next)}
	ends := !now.Before(next.Spec.Until.Time)
	if ends {
		c.Delete = &store.DeleteOptions{Direct: true}
	} else {
		c.Edit = func(object.Object) (object.Object, error) { return next, nil }
	}
	c.Also = func(result *store.Result) (ops []*logv1.Op, _ error) {
		others := 0
		for _, row := range stored.List(cluster.KindNotificationSilence, "", "") {
			switch old, err := object.Decode[cluster.NotificationSilence](row); {
			case err != nil:
				return nil, err
			case old.Name == next.Name:
			case now.Before(old.Spec.Until.Time):
				others++
			default:
				ops = append(ops, object.Remove(row, now))
			}
		}
		if ends && result.Action != store.Deleted {
			return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list the silences with "skein notify ls"`, "there is no such silence")
		} else if !ends && others >= maxSilences {
			return nil, backend.BadRequest("a cluster can have at most %d silences; silence a namespace instead", maxSilences)
		}
		return ops, nil
	}
	return c
}

// silenceScope returns the problems that a reference selects, and the key of the object.
func (s *Server) silenceScope(ref *skeinv1.ObjectRef) (spec cluster.NotificationSilenceSpec, key state.Key, err error) {
	if ref == nil {
		return spec, key, nil
	}
	if ref.GetKind() == neglect.SilenceKind {
		spec, err = noteScope(ref)
		return spec, key, err
	}
	for _, internal := range []string{cluster.KindBackupSchedule, cluster.KindNotificationTarget} { // have problems, but cannot be resolved
		if strings.EqualFold(ref.GetKind(), internal) {
			key = state.Key{Kind: internal, Name: ref.GetName()}
		}
	}
	if key.Kind == "" {
		resolved, kind, err := s.Resolve(ref)
		if err != nil {
			return spec, key, err
		}
		key = state.Key{Kind: kind.Name, Namespace: resolved.GetNamespace(), Name: resolved.GetName()}
	}
	switch {
	case key.Name == "":
		return spec, key, backend.BadRequest("specify the object as KIND/NAME")
	case key.Kind == object.KindNamespace:
		spec.Namespace = key.Name
	default:
		spec.Namespace = key.Namespace
		spec.Object = strings.ToLower(key.Kind) + "/" + key.Name
	}
	return spec, key, nil
}

// noteScope returns the notes of "skein status" that a reference selects.
func noteScope(ref *skeinv1.ObjectRef) (spec cluster.NotificationSilenceSpec, _ error) {
	topic := neglect.Topic(ref.GetName())
	if !slices.Contains(neglect.Topics(), topic) {
		return spec, backend.BadRequest("unknown note %q: must be one of %q", topic, neglect.Topics())
	}

	spec.Object = topic.Object()
	if topic.Namespaced() {
		spec.Namespace = ref.GetNamespace()
	}
	return spec, nil
}

func silenceInfo(spec *cluster.NotificationSilenceSpec) *skeinv1.NotificationSilenceInfo {
	return &skeinv1.NotificationSilenceInfo{Namespace: spec.Namespace, Object: spec.Object, UntilUnix: spec.Until.Unix()}
}

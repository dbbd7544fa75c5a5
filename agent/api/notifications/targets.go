package notifications

import (
	"cmp"
	"context"
	"net/url"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	defaultAfterSeconds = 60
	maxAfterSeconds     = 24 * 60 * 60
	maxTargets          = 20
	maxLabel            = 40
)

// AddNotificationTarget stores a target and its Secret in one transaction.
func (s *Server) AddNotificationTarget(ctx context.Context, req *skeinv1.AddNotificationTargetRequest) (*skeinv1.AddNotificationTargetResponse, error) {
	if err := s.inheritSettings(req); err != nil {
		return nil, err
	}
	settings := delivery.Target{Type: req.GetType(), URL: req.GetUrl(), Password: req.GetPassword(), CA: req.GetCaPem(), From: req.GetFrom(), To: req.GetTo()}
	switch err := settings.Validate(); {
	case err != nil:
		return nil, backend.BadRequest("%v", err)
	case len(validation.IsDNS1123Label(req.GetName())) > 0:
		return nil, backend.BadRequest("invalid name %.80q: use up to 63 lowercase letters, digits and hyphens", req.GetName())
	case req.GetAfterSeconds() < 0 || req.GetAfterSeconds() > maxAfterSeconds:
		return nil, backend.BadRequest("the time that a problem must last is limited to 24 hours")
	case delivery.Line(req.GetLabel(), maxLabel) != req.GetLabel():
		return nil, backend.BadRequest("the label must be one line of at most %d bytes", maxLabel)
	case s.Cfg.Sealer == nil:
		return nil, store.ErrNoSealer
	}
	t := &cluster.NotificationTarget{ObjectMeta: s.NewMeta("", req.GetName()), Spec: cluster.NotificationTargetSpec{
		Type: settings.Type, Secret: "skein-notify-" + req.GetName(), Destination: settings.Destination(), From: settings.From, To: settings.To,
		Label: req.GetLabel(), After: metav1.Duration{Duration: time.Duration(cmp.Or(req.GetAfterSeconds(), defaultAfterSeconds)) * time.Second},
	}}
	out := &skeinv1.AddNotificationTargetResponse{}
	stored := s.Cfg.Consensus.Store()
	edit := func(live object.Object) (object.Object, error) {
		old, exists := live.(*cluster.NotificationTarget)
		out.Replaced = exists
		switch {
		case exists && !req.GetReplace():
			return nil, backend.Errorf(connect.CodeAlreadyExists, backend.ExitFailed, "choose another name with --name, or use --replace", "notification target %q already exists", t.Name)
		case exists && t.Spec.Type != delivery.Heartbeat:
			t.Status.Incidents = old.Status.Incidents
		case !exists && len(stored.List(cluster.KindNotificationTarget, "", "")) >= maxTargets:
			return nil, backend.BadRequest("a cluster can have at most %d notification targets", maxTargets)
		}
		return t, nil
	}
	_, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{
		Key: object.KeyOf(t), Edit: edit, Also: func(*store.Result) ([]*logv1.Op, error) {
			return s.PutSystemSecret(t.Spec.Secret, map[string][]byte{keyURL: []byte(settings.URL), keyPassword: []byte(settings.Password), keyCA: []byte(settings.CA)})
		},
	})
	if err != nil {
		return nil, err
	}
	out.Target = targetInfo(t)
	return out, nil
}

// inheritSettings fills the empty fields of a request from the target that it replaces.
func (s *Server) inheritSettings(req *skeinv1.AddNotificationTargetRequest) error {
	rows := s.Cfg.Consensus.Store()
	row, exists := rows.Get(state.Key{Kind: cluster.KindNotificationTarget, Name: req.GetName()})
	if !exists || !req.GetReplace() {
		return nil
	}
	old, err := object.Decode[cluster.NotificationTarget](row)
	if err != nil {
		return err
	}

	req.Label = cmp.Or(req.GetLabel(), old.Spec.Label)
	req.AfterSeconds = cmp.Or(req.GetAfterSeconds(), int64(old.Spec.After.Seconds()))
	if req.GetType() != old.Spec.Type {
		return nil
	}
	req.From = cmp.Or(req.GetFrom(), old.Spec.From)
	if len(req.GetTo()) == 0 {
		req.To = old.Spec.To
	}

	row, exists = rows.Get(secretKey(old))
	if !exists || s.Cfg.Sealer == nil {
		return nil
	}
	secret, err := object.OpenSecret(row, s.Cfg.Sealer)
	if err != nil {
		return err
	}
	if sameLogin(string(secret.Data[keyURL]), req.GetUrl()) { // a password must not reach another server
		req.Password = cmp.Or(req.GetPassword(), string(secret.Data[keyPassword]))
		req.CaPem = cmp.Or(req.GetCaPem(), string(secret.Data[keyCA]))
	}
	return nil
}

// sameLogin reports whether two URLs have the same scheme, user and host.
func sameLogin(a, b string) bool {
	first, errA := url.Parse(a)
	second, errB := url.Parse(b)
	if errA != nil || errB != nil {
		return false
	}
	return first.Scheme == second.Scheme && first.Host == second.Host && first.User.String() == second.User.String()
}

func targetInfo(t *cluster.NotificationTarget) *skeinv1.NotificationTargetInfo {
	info := &skeinv1.NotificationTargetInfo{
		Name: t.Name, Type: t.Spec.Type, Destination: t.Spec.Destination, AfterSeconds: int64(t.Spec.After.Seconds()), Error: t.Status.Error,
		Paused: t.Spec.Paused,
	}
	if !t.Status.LastSent.IsZero() {
		info.LastSentUnix = t.Status.LastSent.Unix()
	}
	for _, in := range t.Status.Incidents {
		if !in.Sent {
			info.Queued++
		}
		if in.Ended.IsZero() {
			info.OpenIncidents++
		} else {
			info.Queued++
		}
	}
	return info
}

// ListNotifications returns the targets and the active silences.
func (s *Server) ListNotifications(context.Context, *skeinv1.ListNotificationsRequest) (*skeinv1.ListNotificationsResponse, error) {
	out := &skeinv1.ListNotificationsResponse{}
	for _, row := range s.Cfg.Consensus.Store().List(cluster.KindNotificationTarget, "", "") {
		t, err := object.Decode[cluster.NotificationTarget](row)
		if err != nil {
			return nil, err
		}
		out.Targets = append(out.Targets, targetInfo(t))
	}
	for _, row := range s.Cfg.Consensus.Store().List(cluster.KindNotificationSilence, "", "") {
		silence, err := object.Decode[cluster.NotificationSilence](row)
		if err != nil {
			return nil, err
		}
		if s.Cfg.Now().Before(silence.Spec.Until.Time) {
			out.Silences = append(out.Silences, silenceInfo(&silence.Spec))
		}
	}
	return out, nil
}

func (s *Server) target(name string) (*cluster.NotificationTarget, error) {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: cluster.KindNotificationTarget, Name: name})
	if !ok {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list the targets with "skein notify ls"`, "notification target %.80q not found", name)
	}
	return object.Decode[cluster.NotificationTarget](row)
}

// TestNotificationTarget sends a test message. If it arrives, the target no longer counts as failing.
func (s *Server) TestNotificationTarget(ctx context.Context, req *skeinv1.TestNotificationTargetRequest) (*skeinv1.TestNotificationTargetResponse, error) {
	t, err := s.target(req.GetName())
	if err != nil {
		return nil, err
	}
	m := &delivery.Message{ID: s.Cfg.UID(), Status: delivery.Test, Cluster: t.Spec.Label, Summary: "Test message from skein. Node " + s.Cfg.Name + " can reach target " + t.Name + "."}
	if err := s.Send(ctx, t, m); err != nil {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `correct the settings with "skein notify add --replace"`,
			"node %s cannot deliver to target %s: %s", s.Cfg.Name, t.Name, delivery.Line(err.Error(), 500))
	}
	if err := s.clearError(ctx, t); err != nil {
		s.Cfg.Logger.Debug("cannot record the test message", "target", t.Name, "err", err) // the next delivery records its outcome
	}
	return &skeinv1.TestNotificationTargetResponse{}, nil
}

// clearError removes the error from the status of a target, unless the target has been replaced.
func (s *Server) clearError(ctx context.Context, tested *cluster.NotificationTarget) error {
	if tested.Status.Error == "" {
		return nil
	}
	_, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: object.KeyOf(tested), Edit: func(live object.Object) (object.Object, error) {
		if t, exists := live.(*cluster.NotificationTarget); exists && t.UID == tested.UID {
			t.Status.Error = ""
		}
		return live, nil
	}})
	return err
}

// ResumeNotificationTarget starts the deliveries to a paused target.
func (s *Server) ResumeNotificationTarget(ctx context.Context, req *skeinv1.ResumeNotificationTargetRequest) (*skeinv1.ResumeNotificationTargetResponse, error) {
	t, err := s.target(req.GetName())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ResumeNotificationTargetResponse{}
	_, err = s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: object.KeyOf(t), Edit: func(live object.Object) (object.Object, error) {
		if t, exists := live.(*cluster.NotificationTarget); exists {
			out.Resumed = t.Spec.Paused
			t.Spec.Paused = false
		}
		return live, nil
	}})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// RemoveNotificationTarget deletes a target and its Secret.
func (s *Server) RemoveNotificationTarget(ctx context.Context, req *skeinv1.RemoveNotificationTargetRequest) (*skeinv1.RemoveNotificationTargetResponse, error) {
	t, err := s.target(req.GetName())
	if err != nil {
		return nil, err
	}
	change := store.Deletion(object.KeyOf(t), store.DeleteOptions{Direct: true})
	change.Also = func(*store.Result) (ops []*logv1.Op, _ error) {
		if secret, ok := s.Cfg.Consensus.Store().Get(secretKey(t)); ok {
			ops = append(ops, object.Remove(secret, s.Cfg.Now()))
		}
		return ops, nil
	}
	if _, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, change); err != nil {
		return nil, err
	}
	return &skeinv1.RemoveNotificationTargetResponse{}, nil
}

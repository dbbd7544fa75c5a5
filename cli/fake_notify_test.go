package cli

import (
	"context"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeNotifications does not implement removal, like an agent of an earlier release.
type fakeNotifications struct {
	skeinv1connect.UnimplementedNotificationServiceHandler
}

func (fakeNotifications) AddNotificationTarget(context.Context, *skeinv1.AddNotificationTargetRequest) (*skeinv1.AddNotificationTargetResponse, error) {
	return &skeinv1.AddNotificationTargetResponse{}, nil
}

func (fakeNotifications) ListNotifications(context.Context, *skeinv1.ListNotificationsRequest) (*skeinv1.ListNotificationsResponse, error) {
	return &skeinv1.ListNotificationsResponse{
		Targets:  []*skeinv1.NotificationTargetInfo{{Name: "ops", Type: "slack", Destination: "chat.example.com", AfterSeconds: 300, Queued: 2, Error: "status 500"}},
		Silences: []*skeinv1.NotificationSilenceInfo{{Namespace: "shop", Object: "deployment/web", UntilUnix: 3600}},
	}, nil
}

func (fakeNotifications) SilenceNotifications(context.Context, *skeinv1.SilenceNotificationsRequest) (*skeinv1.SilenceNotificationsResponse, error) {
	return &skeinv1.SilenceNotificationsResponse{}, nil
}

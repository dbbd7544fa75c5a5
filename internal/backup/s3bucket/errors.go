package s3bucket

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"net/http"

	"github.com/minio/minio-go/v7"
)

var (
	// ErrStalled indicates that a request made no progress within its deadline.
	ErrStalled = errors.New("the transfer stalled")
	// ErrLocked indicates that a retention rule or legal hold protects an object.
	ErrLocked = errors.New("the object is locked")
	// ErrDenied indicates that the access key lacks the permission for a request.
	ErrDenied = errors.New("access denied")
	// ErrChanged indicates that an object was replaced while it was being downloaded.
	ErrChanged = errors.New("the object changed during the download")
)

// An Error is a failed request. It never contains credentials.
type Error struct {
	Op   string
	URL  string // s3://bucket/key
	Code string // the store's error code, if it sent one
	Err  error
}

func (e *Error) Error() string { return e.Op + " " + e.URL + ": " + e.Err.Error() }

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// Is matches fs.ErrNotExist, ErrLocked and ErrDenied by the store's error code.
func (e *Error) Is(target error) bool {
	switch e.Code {
	case minio.NoSuchKey, "NoSuchVersion", minio.NoSuchUpload:
		return target == fs.ErrNotExist
	case "ObjectLocked", "RetentionPolicyNotMet", "ObjectUnderActiveHold", "ObjectLockedByBucketPolicy":
		return target == ErrLocked
	case minio.AccessDenied:
		return target == ErrDenied
	}
	return false
}

// Remedy returns a hint for the user, or "".
func (e *Error) Remedy() string {
	if rejectsPathStyle(e.Code) {
		return "set " + AddressingVariable + "=virtual, and use the store's host name, without the bucket, in AWS_ENDPOINT_URL"
	}

	switch e.Code {
	case minio.AccessDenied:
		return "the access key needs permission to list, read, write and delete objects in this bucket"
	case "InvalidAccessKeyId":
		return "check AWS_ACCESS_KEY_ID"
	case "SignatureDoesNotMatch":
		return "check AWS_SECRET_ACCESS_KEY"
	case minio.NoSuchBucket:
		return "create the bucket, or check its name and AWS_ENDPOINT_URL"
	case "QuotaExceeded", "XMinioStorageFull":
		return "free up space in the bucket, or keep backups for fewer days"
	}
	var (
		authority x509.UnknownAuthorityError
		dns       *net.DNSError
	)
	switch {
	case errors.As(e.Err, &authority):
		return "if the S3 server has its own certificate authority, provide its certificate in AWS_CA_BUNDLE"
	case errors.As(e.Err, &dns), isDialError(e.Err), errors.Is(e.Err, http.ErrSchemeMismatch):
		return "check AWS_ENDPOINT_URL"
	case errors.Is(e.Err, ErrStalled), errors.Is(e.Err, errGaveUp):
		return "check the S3 server and any proxy in front of it"
	}
	return ""
}

func (b *Bucket) wrap(op, key string, err error) error {
	if err == nil {
		return nil
	}
	var response minio.ErrorResponse
	errors.As(err, &response)
	return &Error{Op: op, URL: "s3://" + b.name + "/" + key, Code: response.Code, Err: err}
}

// refused reports whether the store rejected a request, as opposed to being unavailable.
func refused(err error) bool {
	var response minio.ErrorResponse
	return errors.As(err, &response) && !isTransient(response)
}

package s3bucket

import (
	"errors"
	"net"
	"net/url"

	"github.com/minio/minio-go/v7"
)

// AddressingVariable is the environment variable and the key of a Secret that set
// Config.AddressingStyle. Its values are those of addressing_style in the AWS CLI's configuration.
const AddressingVariable = "AWS_S3_ADDRESSING_STYLE"

// The values of Config.AddressingStyle.
const (
	// AddressingAuto is the default. The bucket is part of the host name for providers that are known
	// to support that, and for any store that has rejected the path style.
	AddressingAuto    = "auto"
	AddressingVirtual = "virtual" // https://BUCKET.HOST/KEY
	AddressingPath    = "path"    // https://HOST/BUCKET/KEY
)

// setAddressing selects the style of the first request. Its errors do not include style, which may
// come from a Secret.
func (b *Bucket) setAddressing(style string, endpoint *url.URL) error {
	hasName := net.ParseIP(endpoint.Hostname()) == nil
	switch style {
	case "", AddressingAuto:
		b.maySwitch = hasName
	case AddressingPath:
		b.lookup.Store(int32(minio.BucketLookupPath))
	case AddressingVirtual:
		if !hasName {
			return errors.New(AddressingVariable + "=virtual requires a host name in AWS_ENDPOINT_URL, not an IP address")
		}
		b.lookup.Store(int32(minio.BucketLookupDNS))
	default:
		return errors.New(AddressingVariable + " must be auto, virtual or path")
	}
	return nil
}

func (b *Bucket) addressing(url.URL, string) minio.BucketLookupType {
	return minio.BucketLookupType(b.lookup.Load())
}

// switchToVirtual reports whether a failed request should be repeated with the bucket in the host
// name. All later requests then use that style.
func (b *Bucket) switchToVirtual(err error) bool {
	var response minio.ErrorResponse
	if !b.maySwitch || !errors.As(err, &response) || !rejectsPathStyle(response.Code) {
		return false
	}
	b.lookup.Store(int32(minio.BucketLookupDNS))
	return true
}

// rejectsPathStyle reports whether an error code has no other meaning than that the bucket must be
// in the host name.
func rejectsPathStyle(code string) bool {
	switch code {
	case "SecondLevelDomainForbidden", // Alibaba Cloud
		"PathStyleDomainForbidden",   // Tencent Cloud
		"PathStyleRequestNotAllowed", // CoreWeave
		"VirtualHostDomainRequired",  // Huawei Cloud
		"InvalidPathAccess":          // Volcengine
		return true
	}
	return false
}

package otlp

import (
	"net/http"
	"strings"

	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Stored returns the response body (ExportMetricsServiceResponse) for a request that was stored
// fully or partly. The text argument explains why data points were rejected.
func Stored(isJSON bool, rejected int, text string) ([]byte, error) {
	if rejected == 0 && text == "" { // OTLP requires partial_success to be unset on full success
		if isJSON {
			return []byte("{}"), nil
		}
		return nil, nil
	}
	r := pmetricotlp.NewExportResponse()
	r.PartialSuccess().SetRejectedDataPoints(int64(rejected))
	r.PartialSuccess().SetErrorMessage(strings.ToValidUTF8(text, "?"))
	if isJSON {
		return r.MarshalJSON()
	}
	return r.MarshalProto()
}

// statusCodes maps HTTP statuses to gRPC codes. Exporters retry after Unavailable, but not after a
// plain ResourceExhausted.
var statusCodes = map[int]codes.Code{
	http.StatusForbidden: codes.PermissionDenied, http.StatusNotFound: codes.NotFound, http.StatusRequestEntityTooLarge: codes.ResourceExhausted,
	http.StatusTooManyRequests: codes.Unavailable, http.StatusServiceUnavailable: codes.Unavailable,
}

// Failed returns the response body (google.rpc.Status) for a request that failed with an HTTP
// status.
func Failed(isJSON bool, httpStatus int, text string) ([]byte, error) {
	code, ok := statusCodes[httpStatus]
	if !ok {
		code = codes.InvalidArgument
	}
	s := status.New(code, strings.ToValidUTF8(text, "?")).Proto()
	if isJSON {
		return protojson.Marshal(s)
	}
	return proto.Marshal(s)
}

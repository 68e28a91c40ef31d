package emulatortest

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/bucket"
)

func newAzureKey() string { return base64.StdEncoding.EncodeToString([]byte(rand.Text())) }

// startAzurite runs Azurite, which checks the signature of each request. A connection string keeps Azure's client from
// looking for other credentials.
func startAzurite(t *testing.T) Emulator {
	host, port := freeAddress(t)
	address, key := net.JoinHostPort(host, port), newAzureKey()
	start(t, address, []string{"AZURITE_ACCOUNTS=test:" + key}, "azurite-blob",
		"--blobHost", host, "--blobPort", port, "--disableTelemetry", "--inMemoryPersistence", "--skipApiVersionCheck", "--silent")
	config := func(name, key, moreFields string) string {
		connection := fmt.Sprintf("BlobEndpoint=http://%s/test;AccountName=test;AccountKey=%s", address, key)
		return fmt.Sprintf("{type: AZURE, config: {storage_account: test, container: %q, storage_connection_string: %q%s}}", name, connection, moreFields)
	}
	return Emulator{
		Config:           func(name string) string { return config(name, key, "") },
		WrongCredentials: func(name string) string { return config(name, newAzureKey(), "") },
		CredentialsError: "AuthorizationFailure",
		BucketError:      "ContainerNotFound",
		create: func(t *testing.T, name string) {
			objects, err := bucket.Open([]byte(config(name, key, ", storage_create_container: true")), nil, nil)
			require.NoError(t, err)
			_, err = objects.Exists(t.Context(), "absent") // the first request creates the container
			require.NoError(t, err)
			require.NoError(t, objects.Close())
		},
	}
}

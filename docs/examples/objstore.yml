# For --objstore.config-file on every node. The keys come from the server's environment.
type: S3
config:
  bucket: metrics
  endpoint: s3.eu-central-1.amazonaws.com
  region: eu-central-1
  access_key: $(S3_ACCESS_KEY)
  secret_key: $(S3_SECRET_KEY)

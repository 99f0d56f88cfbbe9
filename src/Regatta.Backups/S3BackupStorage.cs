using System.Diagnostics.CodeAnalysis;
using Amazon.Runtime;
using Amazon.S3;
using Amazon.S3.Model;
using Amazon.SecurityToken;

namespace Regatta.Backups;

/// <summary>
/// Stores backups in a bucket of S3 or an S3-compatible store. Address and credentials are found as in all AWS tools: in
/// <c>AWS_ENDPOINT_URL</c>, <c>AWS_REGION</c>, <c>AWS_ACCESS_KEY_ID</c>, <c>AWS_SECRET_ACCESS_KEY</c>, the files in <c>~/.aws</c>, or from
/// the machine's role.
/// </summary>
/// <param name="prefix">The prefix of all object keys in the bucket; may be empty.</param>
internal sealed class S3BackupStorage(string bucket, string prefix) : IBackupStorage
{
    // Created on first use, because the client's constructor throws if no AWS region is configured.
    private readonly Lazy<AmazonS3Client> _client = new(CreateClient);

    public bool HasChecksums => true;

    public Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken) =>
        WrapS3ErrorsAsync<IReadOnlyList<StoredFile>>(async client =>
        {
            string keyPrefix = GetObjectKey(folder + "/");
            List<StoredFile> files = [];
            IListObjectsV2Paginator pages = client.Paginators.ListObjectsV2(
                new ListObjectsV2Request { BucketName = bucket, Prefix = keyPrefix });
            await foreach (S3Object s3Object in pages.S3Objects.WithCancellation(cancellationToken))
                files.Add(new StoredFile(s3Object.Key[keyPrefix.Length..], s3Object.Size ?? 0, s3Object.LastModified ?? default));
            return [.. files.OrderBy(static file => file.Name, StringComparer.Ordinal)];
        });

    public Task<Stream> ReadAsync(string name, CancellationToken cancellationToken) => WrapS3ErrorsAsync<Stream>(async client =>
    {
        using GetObjectResponse reply = await client.GetObjectAsync(bucket, GetObjectKey(name), cancellationToken);
        FileStream tempFile = CreateTempFile();
        try
        {
            await reply.ResponseStream.CopyToAsync(tempFile, cancellationToken);
            tempFile.Position = 0;
            return tempFile;
        }
        catch (Exception e)
        {
            await tempFile.DisposeAsync();
            // The AWS SDK compares the content with its ETag, and has no exception type for a mismatch.
            if (e is AmazonClientException && e.Message.Contains("hash not equal", StringComparison.Ordinal))
                throw new BackupException($"{name} is damaged: its content does not match the object store's checksum", e);
            throw;
        }
    });

    public async Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken)
    {
        // Buffer the content in a temporary file, because the upload needs its length up front and might read it more than once.
        await using FileStream content = CreateTempFile();
        await write(content);
        content.Position = 0;
        await WrapS3ErrorsAsync(async client =>
        {
            // Turn chunked signing off, because some S3-compatible stores save the chunk signatures as part of the content.
            PutObjectRequest request =
                new()
                {
                    BucketName = bucket,
                    Key = GetObjectKey(name),
                    InputStream = content,
                    AutoCloseStream = false,
                    UseChunkEncoding = false,
                };
            await client.PutObjectAsync(request, cancellationToken);
            GetObjectMetadataResponse metadata = await client.GetObjectMetadataAsync(bucket, GetObjectKey(name), cancellationToken);
            if (metadata.ContentLength != content.Length)
            {
                throw new IOException(
                    $"s3://{bucket} has stored {metadata.ContentLength} bytes for {GetObjectKey(name)}, "
                        + $"and not the {content.Length} that were sent");
            }

            return metadata;
        });
    }

    public Task DeleteAsync(string name, CancellationToken cancellationToken) =>
        WrapS3ErrorsAsync(client => client.DeleteObjectAsync(bucket, GetObjectKey(name), cancellationToken));

    public void Dispose()
    {
        if (_client.IsValueCreated)
            _client.Value.Dispose();
    }

    // Keep these types from being trimmed: the AWS SDK loads them by name when it assumes a role.
    [DynamicDependency(DynamicallyAccessedMemberTypes.PublicConstructors, typeof(AmazonSecurityTokenServiceClient))]
    [DynamicDependency(DynamicallyAccessedMemberTypes.PublicConstructors, typeof(AmazonSecurityTokenServiceConfig))]
    private static AmazonS3Client CreateClient()
    {
        // Pass a custom endpoint to the client explicitly, or the AWS SDK would replace it with the region's endpoint.
        string? address = new AmazonS3Config().ServiceURL;
        return address is null
            ? new AmazonS3Client()
            : new AmazonS3Client(new AmazonS3Config
            {
                ServiceURL = address,
                AuthenticationRegion = FallbackRegionFactory.GetRegionEndpoint()?.SystemName,
                // Put the bucket in the URL path, because S3-compatible stores rarely have a host name for each bucket.
                ForcePathStyle = true,
                // Omit optional checksums, because some S3-compatible stores save the AWS SDK's trailing checksum as part of the content.
                RequestChecksumCalculation = RequestChecksumCalculation.WHEN_REQUIRED,
                ResponseChecksumValidation = ResponseChecksumValidation.WHEN_REQUIRED,
            });
    }

    private static FileStream CreateTempFile() => new(
        // GetTempFileName creates a file that only this user can read.
        Path.GetTempFileName(), FileMode.Open, FileAccess.ReadWrite, FileShare.None,
        bufferSize: 1 << 16, FileOptions.DeleteOnClose | FileOptions.Asynchronous);

    private string GetObjectKey(string name) => prefix.Length == 0 ? name : $"{prefix}/{name}";

    private async Task<T> WrapS3ErrorsAsync<T>(Func<AmazonS3Client, Task<T>> run)
    {
        try
        {
            return await run(_client.Value);
        }
        catch (AmazonS3Exception e) when (e.ErrorCode == "NoSuchKey")
        {
            throw new FileNotFoundException(e.Message, e);
        }
        catch (Exception e) when (e is AmazonClientException or AmazonServiceException or HttpRequestException)
        {
            throw new IOException($"s3://{bucket}: {e.Message}", e);
        }
    }
}

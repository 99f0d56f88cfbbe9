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
/// <param name="createClient">Is called on first use, because the client's constructor throws if no AWS region is configured.</param>
internal sealed class S3BackupStorage(string bucket, string prefix, Func<S3Client> createClient, TimeProvider time) : IBackupStorage
{
    private const int MaxDownloadAttempts = 3;

    private readonly Lazy<S3Client> _client = new(createClient);

    public bool HasChecksums => true;

    public async Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken)
    {
        string keyPrefix = GetObjectKey(folder + "/");
        List<StoredFile> files = [];
        return await CallAsync(keyPrefix, ListPagesAsync, () => files.Count, cancellationToken);

        async Task<StoredFile[]> ListPagesAsync(CancellationToken token)
        {
            IListObjectsV2Paginator pages = _client.Value.Paginators.ListObjectsV2(
                new ListObjectsV2Request { BucketName = bucket, Prefix = keyPrefix });
            await foreach (S3Object s3Object in pages.S3Objects.WithCancellation(token))
                files.Add(new StoredFile(s3Object.Key[keyPrefix.Length..], s3Object.Size ?? 0, s3Object.LastModified ?? default));
            return [.. files.OrderBy(static file => file.Name, StringComparer.Ordinal)];
        }
    }

    public async Task<Stream> ReadAsync(string name, CancellationToken cancellationToken)
    {
        FileStream content = CreateTempFile();
        try
        {
            await CallAsync(GetObjectKey(name), token => DownloadAsync(name, content, token), () => content.Position, cancellationToken);
            content.Position = 0;
            return content;
        }
        catch
        {
            await content.DisposeAsync();
            throw;
        }
    }

    public async Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken)
    {
        // Buffer the content in a temporary file, because the upload needs its length up front and might read it more than once.
        await using FileStream content = CreateTempFile();
        await write(content);
        content.Position = 0;
        string key = GetObjectKey(name);
        long storedBytes = await CallAsync(key, token => UploadAsync(key, content, token), () => content.Position, cancellationToken);
        if (storedBytes != content.Length)
            throw new IOException($"s3://{bucket} has stored {storedBytes} bytes for {key}, and not the {content.Length} that were sent");
    }

    public Task DeleteAsync(string name, CancellationToken cancellationToken)
    {
        string key = GetObjectKey(name);
        return CallAsync(key, token => _client.Value.DeleteObjectAsync(bucket, key, token), getProgress: static () => 0, cancellationToken);
    }

    public void Dispose()
    {
        if (_client.IsValueCreated)
            _client.Value.Dispose();
    }

    // Keep these types from being trimmed: the AWS SDK loads them by name when it assumes a role.
    [DynamicDependency(DynamicallyAccessedMemberTypes.PublicConstructors, typeof(AmazonSecurityTokenServiceClient))]
    [DynamicDependency(DynamicallyAccessedMemberTypes.PublicConstructors, typeof(AmazonSecurityTokenServiceConfig))]
    public static S3Client CreateClient()
    {
        // Pass a custom endpoint to the client explicitly, or the AWS SDK would replace it with the region's endpoint.
        string? address = new AmazonS3Config().ServiceURL;
        return address is null
            ? new S3Client(new AmazonS3Config())
            : new S3Client(new AmazonS3Config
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

    private async Task<FileStream> DownloadAsync(string name, FileStream content, CancellationToken cancellationToken)
    {
        for (int attempt = 1; ; attempt++)
        {
            using GetObjectResponse reply = await _client.Value.GetObjectAsync(bucket, GetObjectKey(name), cancellationToken);
            try
            {
                await reply.ResponseStream.CopyToAsync(content, cancellationToken);
                return content;
            }
            catch (IOException) when (attempt < MaxDownloadAttempts)
            {
                // The AWS SDK repeats a failed request, but not once the body of the reply has begun.
                content.SetLength(0);
            }
        }
    }

    /// <returns>The size of the stored object, in bytes.</returns>
    private async Task<long> UploadAsync(string key, FileStream content, CancellationToken cancellationToken)
    {
        // Turn chunked signing off, because some S3-compatible stores save the chunk signatures as part of the content.
        PutObjectRequest request =
            new() { BucketName = bucket, Key = key, InputStream = content, AutoCloseStream = false, UseChunkEncoding = false };
        await _client.Value.PutObjectAsync(request, cancellationToken);
        GetObjectMetadataResponse metadata = await _client.Value.GetObjectMetadataAsync(bucket, key, cancellationToken);
        return metadata.ContentLength;
    }

    /// <summary>Makes a request for an object or a folder, and ends it if it stalls. The AWS SDK has no timeout for S3.</summary>
    private async Task<T> CallAsync<T>(
        string key, Func<CancellationToken, Task<T>> request, Func<long> getProgress, CancellationToken cancellationToken)
    {
        try
        {
            return await StallWatchdog.RunAsync(request, getProgress, time, cancellationToken);
        }
        catch (AmazonS3Exception e) when (e.ErrorCode == "NoSuchKey")
        {
            throw new FileNotFoundException(e.Message, e);
        }
        catch (Exception e) when (e is AmazonClientException or AmazonServiceException or HttpRequestException)
        {
            throw new IOException($"s3://{bucket}: {e.Message}", e);
        }
        catch (Exception e) when (e is TimeoutException or IOException)
        {
            throw new IOException($"s3://{bucket}/{key}: {e.Message.TrimEnd('.')}; check the object store and the connection to it", e);
        }
    }
}

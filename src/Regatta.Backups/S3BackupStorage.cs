using System.Diagnostics.CodeAnalysis;
using System.Security.Cryptography;
using Amazon.Runtime;
using Amazon.S3;
using Amazon.S3.Model;

namespace Regatta.Backups;

/// <summary>Stores backups in a bucket of S3 or an S3-compatible store.</summary>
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

    public async Task<DateTimeOffset?> FindExpiryAsync(string name, CancellationToken cancellationToken)
    {
        string key = GetObjectKey(name);
        GetObjectMetadataResponse metadata = await CallAsync(
            key, token => _client.Value.GetObjectMetadataAsync(bucket, key, token), getProgress: static () => 0, cancellationToken);
        return metadata.Expiration?.ExpiryDate;
    }

    public void Dispose()
    {
        if (_client.IsValueCreated)
            _client.Value.Dispose();
    }

    private static FileStream CreateTempFile() => new(
        // GetTempFileName creates a file that only this user can read.
        Path.GetTempFileName(), FileMode.Open, FileAccess.ReadWrite, FileShare.None,
        bufferSize: 1 << 16, FileOptions.DeleteOnClose | FileOptions.Asynchronous);

    /// <summary>Adds the innermost cause. The outer message can be as empty as "see inner exception".</summary>
    private static string Describe(Exception error)
    {
        string message = error.Message.Replace(", see inner exception", "", StringComparison.Ordinal).TrimEnd('.');
        // The store's own answer needs no more.
        if (error is AmazonServiceException { ErrorCode.Length: > 0 })
            return message;
        string cause = error.GetBaseException().Message.TrimEnd('.');
        return message.Contains(cause, StringComparison.Ordinal) ? message : $"{message}: {cause}";
    }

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
    [SuppressMessage("Security", "CA5351", Justification = "S3 prescribes MD5 for this header. It guards only against accidents.")]
    private async Task<long> UploadAsync(string key, FileStream content, CancellationToken cancellationToken)
    {
        // Turn chunked signing off, because some S3-compatible stores save the chunk signatures as part of the content.
        PutObjectRequest request =
            new() { BucketName = bucket, Key = key, InputStream = content, AutoCloseStream = false, UseChunkEncoding = false };
        // A bucket with Object Lock requires a checksum, and Content-MD5 is the one that all stores know.
        request.MD5Digest = Convert.ToBase64String(await MD5.HashDataAsync(content, cancellationToken));
        content.Position = 0;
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
            throw new IOException($"s3://{bucket}: {Describe(e)}", e);
        }
        catch (Exception e) when (e is TimeoutException or IOException)
        {
            throw new IOException($"s3://{bucket}/{key}: {Describe(e)}; check the object store and the connection to it", e);
        }
    }
}

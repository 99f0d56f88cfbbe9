using Amazon.Runtime;
using Amazon.Runtime.Internal;
using Amazon.S3;
using Amazon.S3.Internal;
using Amazon.S3.Model;

namespace Regatta.Backups;

/// <summary>
/// The AWS SDK's client, without its assumption that an ETag is the MD5 of the content. S3 does not promise that, and the SDK has no
/// setting for it. A backup needs no such check, because each of its files is checked against a hash of our own.
/// </summary>
internal sealed class S3Client : AmazonS3Client
{
    public S3Client(AmazonS3Config config) : base(config)
    {
    }

    public S3Client(AWSCredentials credentials, AmazonS3Config config) : base(credentials, config)
    {
    }

    protected override void CustomizeRuntimePipeline(RuntimePipeline pipeline)
    {
        base.CustomizeRuntimePipeline(pipeline);
        // A reply passes the handlers in reverse order, so ours gets it before the one that compares the ETag.
        pipeline.AddHandlerAfter<AmazonS3ResponseHandler>(new ETagRemover());
    }

    private sealed class ETagRemover : PipelineHandler
    {
        public override async Task<T> InvokeAsync<T>(IExecutionContext executionContext)
        {
            T reply = await base.InvokeAsync<T>(executionContext);
            if (executionContext.ResponseContext.Response is GetObjectResponse download)
                download.ETag = null;
            return reply;
        }
    }
}

using System.Diagnostics.CodeAnalysis;
using Amazon;
using Amazon.Runtime;
using Amazon.S3;
using Amazon.SecurityToken;
using Regatta.Protocol;

namespace Regatta.Backups;

/// <summary>
/// Finds the store's address and credentials as the AWS command does: in its variables, the files in <c>~/.aws</c>, or the machine's role.
/// </summary>
internal static class S3Environment
{
    private static readonly string[] CheckedVariables =
    [
        "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_PROFILE",
        "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN",
    ];

    // Keep these types from being trimmed: the AWS SDK loads them by name when it assumes a role.
    [DynamicDependency(DynamicallyAccessedMemberTypes.PublicConstructors, typeof(AmazonSecurityTokenServiceClient))]
    [DynamicDependency(DynamicallyAccessedMemberTypes.PublicConstructors, typeof(AmazonSecurityTokenServiceConfig))]
    public static S3Client CreateClient()
    {
        foreach (string name in CheckedVariables)
        {
            if (ReadVariable(name) is { } value && TypedText.FindLineProblem(value) is { } problem)
                throw new BackupException($"the environment variable {name} {problem}");
        }

        // The AWS command and most SDKs read both variables, but the SDK for .NET only the first.
        string? region = ReadVariable("AWS_REGION") ?? ReadVariable("AWS_DEFAULT_REGION");
        AmazonS3Config config = new();
        if (config.ServiceURL is { } address)
            return new S3Client(ConfigureCompatibleStore(address, region));
        if (region is not null)
            config.RegionEndpoint = RegionEndpoint.GetBySystemName(region);
        return new S3Client(config);
    }

    private static AmazonS3Config ConfigureCompatibleStore(string address, string? region) => new()
    {
        // Without this, the AWS SDK would replace the address with the region's endpoint.
        ServiceURL = address,
        AuthenticationRegion = region ?? FallbackRegionFactory.GetRegionEndpoint()?.SystemName,
        // Put the bucket in the URL path, because S3-compatible stores rarely have a host name for each bucket.
        ForcePathStyle = true,
        // Omit optional checksums, because some S3-compatible stores save the AWS SDK's trailing checksum as part of the content.
        RequestChecksumCalculation = RequestChecksumCalculation.WHEN_REQUIRED,
        ResponseChecksumValidation = ResponseChecksumValidation.WHEN_REQUIRED,
    };

    private static string? ReadVariable(string name) => Environment.GetEnvironmentVariable(name) is { Length: > 0 } value ? value : null;
}

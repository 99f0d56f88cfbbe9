using Grpc.Core;

namespace Regatta.Protocol.Channels;

/// <summary>Whether a write was applied although its call failed, and thus whether the client may retry it.</summary>
public enum WriteOutcome
{
    /// <summary>The write may have been applied, or may be applied later. A retry could apply it twice.</summary>
    Unknown,

    /// <summary>The write was not applied and never will be. It is safe to retry.</summary>
    NotApplied,

    /// <summary>The write was applied, but a later step failed. Do not retry it.</summary>
    Applied,
}

/// <summary>
/// Writes and reads the gRPC trailer that carries a <see cref="WriteOutcome"/> to the client. Without the trailer, as in an error that a
/// proxy generated, the outcome is unknown. Thread-safe.
/// </summary>
public static class WriteOutcomes
{
    public const string MetadataName = "regatta-write-outcome";

    private const string NotApplied = "not-applied";
    private const string Applied = "applied";

    /// <summary>Reads the outcome from an error's trailers.</summary>
    public static WriteOutcome Of(RpcException e)
    {
        ArgumentNullException.ThrowIfNull(e);
        return e.Trailers.GetValue(MetadataName) switch
        {
            NotApplied => WriteOutcome.NotApplied,
            Applied => WriteOutcome.Applied,
            _ => WriteOutcome.Unknown,
        };
    }

    /// <summary>Creates the trailers that report a failed write's outcome to the client.</summary>
    public static Metadata Trailers(WriteOutcome outcome) => outcome switch
    {
        WriteOutcome.NotApplied => [new Metadata.Entry(MetadataName, NotApplied)],
        WriteOutcome.Applied => [new Metadata.Entry(MetadataName, Applied)],
        _ => [],
    };
}

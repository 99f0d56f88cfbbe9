using Google.Protobuf;
using Google.Protobuf.WellKnownTypes;
using Google.Rpc;
using Grpc.Core;
using Status = Grpc.Core.Status;

namespace Regatta.Protocol.Channels;

/// <summary>Writes and reads the <c>google.rpc.ErrorInfo</c> of a failed call, in gRPC's standard trailer. Thread-safe.</summary>
public static class ErrorDetails
{
    internal const string MetadataName = "grpc-status-details-bin";

    /// <summary>The key in an error's metadata for the name of the table that was not found.</summary>
    internal const string TableKey = "table";

    /// <summary>The key for the refused session's deployment, if the table was restored from a backup of it.</summary>
    internal const string RestoredFromKey = "restored_from";

    /// <summary>The key for the command that lifts the refusal of a forced promotion. The message ends with it, in backquotes.</summary>
    internal const string CommandKey = "command";

    private const string Domain = "regatta";

    /// <summary>Creates the gRPC trailer that carries an error's status, reason code and metadata to the client.</summary>
    public static Metadata.Entry Trailer(Status status, string reason, IDictionary<string, string>? metadata = null)
    {
        Google.Rpc.Status details =
            new() { Code = (int)status.StatusCode, Message = status.Detail, Details = { Any.Pack(CreateInfo(reason, metadata)) } };
        return new Metadata.Entry(MetadataName, details.ToByteArray());
    }

    /// <summary>
    /// Reads the details of an error. The reason is empty if the error came from a proxy or the connection instead of a node.
    /// </summary>
    public static ErrorInfo Of(RpcException e)
    {
        ArgumentNullException.ThrowIfNull(e);
        try
        {
            if (Google.Rpc.Status.Parser.ParseFrom(e.Trailers.GetValueBytes(MetadataName) ?? []).GetDetail<ErrorInfo>()
                is { Domain: Domain } info)
                return info;
            return new ErrorInfo();
        }
        catch (InvalidProtocolBufferException)
        {
            return new ErrorInfo();
        }
    }

    internal static ErrorInfo CreateInfo(string reason, IDictionary<string, string>? metadata) =>
        new() { Reason = reason, Domain = Domain, Metadata = { metadata ?? new Dictionary<string, string>() } };
}

using System.Collections.Immutable;
using System.Text.Json;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Security;
using Regatta.Server;

namespace Regatta.Api.Messages;

internal static class V1Errors
{
    private static readonly Dictionary<string, ErrorKind> KindsByReason = Enum.GetValues<ErrorKind>().ToDictionary(ReasonOf);

    public static string ReasonOf(ErrorKind kind) => JsonNamingPolicy.SnakeCaseUpper.ConvertName(kind.ToString());

    public static Status StatusOf(ServerError error) => new((StatusCode)error.GeneralKind, error.Message);

    public static Metadata.Entry DetailsOf(ServerError error) =>
        ErrorDetails.Trailer(StatusOf(error), ReasonOf(error.Kind), error.Metadata);

    public static RpcException ToRpcException(this ServerError error) => new(StatusOf(error), [DetailsOf(error)]);

    /// <summary>If the error details have no known reason, the status code determines the kind.</summary>
    public static ServerError FromRpcException(RpcException e)
    {
        Google.Rpc.ErrorInfo info = ErrorDetails.Of(e);
        return new ServerError(KindOf((int)KindsByReason.GetValueOrDefault(info.Reason), (int)e.StatusCode), e.Status.Detail)
        {
            Metadata = info.Metadata.ToImmutableSortedDictionary(StringComparer.Ordinal),
        };
    }

    /// <summary>Like <see cref="FromRpcException"/>, for a call to another site. Makes the error's texts safe to show.</summary>
    public static ServerError FromRemoteRpcException(RpcException e)
    {
        ServerError error = FromRpcException(e);
        return error with
        {
            Message = UntrustedText.SanitizeLines(error.Message),
            Metadata = error.Metadata.ToImmutableSortedDictionary(
                static entry => entry.Key, static entry => UntrustedText.SanitizeLine(entry.Value), StringComparer.Ordinal),
        };
    }

    /// <param name="kind">The number to convert. If it is 0 or unknown, the kind is derived from the gRPC status code.</param>
    public static ErrorKind KindOf(int kind, int code)
    {
        if (Enum.IsDefined((ErrorKind)kind))
            return (ErrorKind)kind;
        if (Enum.IsDefined((ErrorKind)code))
            return (ErrorKind)code;
        return ErrorKind.Unknown;
    }
}

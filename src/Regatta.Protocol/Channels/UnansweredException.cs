namespace Regatta.Protocol.Channels;

/// <summary>The server did not respond on a new connection, or responded with a protocol other than gRPC. No request was sent.</summary>
internal sealed class UnansweredException(string message, Exception? cause = null) : IOException(message, cause);

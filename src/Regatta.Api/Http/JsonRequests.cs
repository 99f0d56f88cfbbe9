using System.Buffers;
using System.Buffers.Binary;
using System.IO.Pipelines;
using System.Text;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Server;

namespace Regatta.Api.Http;

/// <summary>Reads the request bodies of the JSON API (Connect protocol): one message, or several length-prefixed ones.</summary>
internal static class JsonRequests
{
    /// <summary>The content type of one request, and of its reply.</summary>
    public const string Single = "application/json";

    /// <summary>The content type of several: each comes after a byte of flags and its length.</summary>
    public const string Stream = "application/connect+json";

    /// <summary>Bytes before each message of a stream.</summary>
    public const int Header = 5;

    public static async Task<string> ReadAsync(HttpContext http)
    {
        PipeReader body = http.Request.BodyReader;
        ReadResult read = await ReadAllAsync(body, http);
        string text = Encoding.UTF8.GetString(read.Buffer);
        body.AdvanceTo(read.Buffer.End);
        return text;
    }

    /// <exception cref="RpcException">The length of a message is wrong.</exception>
    public static async Task<IReadOnlyList<string>> ReadStreamAsync(HttpContext http)
    {
        PipeReader body = http.Request.BodyReader;
        ReadResult read = await ReadAllAsync(body, http);
        List<string> messages = [];
        ReadOnlySequence<byte> rest = read.Buffer;
        while (!rest.IsEmpty)
        {
            if (rest.Length < Header || Length(rest) is var length && (length > rest.Length - Header || rest.FirstSpan[0] != 0))
                throw ServerError.Invalid("a message must come after a zero byte and its length in four bytes, big endian")
                    .ToRpcException();
            messages.Add(Encoding.UTF8.GetString(rest.Slice(Header, length)));
            rest = rest.Slice(Header + length);
        }

        body.AdvanceTo(read.Buffer.End);
        return messages;
    }

    private static async Task<ReadResult> ReadAllAsync(PipeReader body, HttpContext http)
    {
        try
        {
            while (true)
            {
                ReadResult read = await body.ReadAsync(http.RequestAborted);
                if (read.IsCompleted)
                    return read;
                body.AdvanceTo(read.Buffer.Start, read.Buffer.End);
            }
        }
        catch (BadHttpRequestException e)
        {
            throw ServerError.Invalid(e.Message).ToRpcException();
        }
    }

    private static long Length(in ReadOnlySequence<byte> frame)
    {
        Span<byte> length = stackalloc byte[Header - 1];
        frame.Slice(1, Header - 1).CopyTo(length);
        return BinaryPrimitives.ReadUInt32BigEndian(length);
    }
}

/// <summary>Parses JSON into the protobuf request message of one method. Thread-safe.</summary>
internal sealed class JsonRequests<T>
    where T : class
{
    private readonly MessageDescriptor _type = ((IMessage)Activator.CreateInstance<T>()).Descriptor;

    /// <exception cref="RpcException">INVALID_ARGUMENT: it is no such message.</exception>
    public T Parse(string json)
    {
        try
        {
            return (T)JsonParser.Default.Parse(json.Length == 0 ? "{}" : json, _type);
        }
        catch (Exception e) when (e is InvalidProtocolBufferException or InvalidJsonException or FormatException)
        {
            throw ServerError.Invalid($"the request is no {_type.FullName} in JSON: {e.Message} (bytes are in base64)").ToRpcException();
        }
    }
}

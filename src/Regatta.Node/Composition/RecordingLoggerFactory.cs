using System.Globalization;
using System.Text.RegularExpressions;
using Microsoft.Extensions.Logging;
using Regatta.Server.Options;

namespace Regatta.Node.Composition;

/// <summary>
/// A logger factory that also keeps a node's latest messages for bug reports. It keeps only what is known to be harmless, so a new message
/// cannot leak a value or a secret: constant text, numbers, the names of tables, sites and files, and stack traces. Thread-safe.
/// </summary>
internal sealed partial class RecordingLoggerFactory(ILoggerFactory loggers, TimeProvider time) : ILoggerFactory
{
    private const int MaxMessages = 500;
    private const int MaxMessageLength = 2000;
    private const string Redacted = "[redacted]";

    private static readonly string[] UnredactedFields =
        ["Table", "Tables", "Site", "Sites", "Ring", "Nodes", "Address", "File", "Directory", "Option", "Method", "Loop", "Action"];

    private readonly Queue<string> _recentMessages = new();

    /// <summary>Returns the messages, oldest first.</summary>
    public string[] GetMessages()
    {
        lock (_recentMessages)
            return [.. _recentMessages];
    }

    public ILogger CreateLogger(string categoryName) => new RecordingLogger(this, categoryName, loggers.CreateLogger(categoryName));

    public void AddProvider(ILoggerProvider provider) => loggers.AddProvider(provider);

    public void Dispose()
    {
        // The code that started the node owns the inner factory.
    }

    [GeneratedRegex(@"\{(\w+)[^}]*\}")]
    private static partial Regex PlaceholderPattern();

    private static string Redact(IEnumerable<KeyValuePair<string, object?>> fields)
    {
        if (Field("{OriginalFormat}") is string format)
            return PlaceholderPattern().Replace(format, match => FormatField(match.Groups[1].Value));
        return Redacted;

        object? Field(string name) => fields.FirstOrDefault(field => field.Key == name).Value;

        string FormatField(string name)
        {
            if (Field(name) is int or uint or long or ulong or double or bool or Enum or TimeSpan or DateTimeOffset or ListenAddress
                || UnredactedFields.Contains(name))
                return string.Create(CultureInfo.InvariantCulture, $"{Field(name)}");
            return Redacted;
        }
    }

    private void Add(LogLevel level, string category, EventId id, object? state, Exception? exception)
    {
        // Only source-generated messages have a name. The format of any other message may not be constant.
        string text = id.Name is not null && state is IEnumerable<KeyValuePair<string, object?>> fields ? Redact(fields) : Redacted;
        string message = string.Create(CultureInfo.InvariantCulture, $"{time.GetUtcNow():O} {level} {category}: {text}");
        for (; exception is not null; exception = exception.InnerException)
            message += $"\n  {exception.GetType()}\n{exception.StackTrace}";
        lock (_recentMessages)
        {
            if (_recentMessages.Count == MaxMessages)
                _recentMessages.Dequeue();
            _recentMessages.Enqueue(message[..Math.Min(message.Length, MaxMessageLength)]);
        }
    }

    private sealed class RecordingLogger(RecordingLoggerFactory log, string category, ILogger inner) : ILogger
    {
        public IDisposable? BeginScope<TState>(TState state)
            where TState : notnull => inner.BeginScope(state);

        public bool IsEnabled(LogLevel logLevel) => inner.IsEnabled(logLevel);

        public void Log<TState>(
            LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
        {
            if (logLevel >= LogLevel.Information)
                log.Add(logLevel, category, eventId, state, exception);
            inner.Log(logLevel, eventId, state, exception, formatter);
        }
    }
}

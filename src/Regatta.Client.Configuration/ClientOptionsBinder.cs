using System.Globalization;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Options;
using Regatta.Protocol;
using Regatta.Security;

namespace Regatta.Client.Configuration;

/// <summary>
/// Reads <see cref="ClientOptions"/> from configuration. The framework's binder is not used, because it silently drops an endpoint that it
/// cannot convert, ignores a mistyped name, and reads a timeout of "5" as five days. Not thread-safe.
/// </summary>
internal sealed class ClientOptionsBinder
{
    private const string KnownNames =
        "Endpoints, Token, Certificates, Timeout, ConnectTimeout, MaxReceiveBytes, ForwardReads, WriteMessage and Application";

    private readonly List<string> _problems = [];

    /// <exception cref="OptionsValidationException">The message lists every problem, and quotes no secret.</exception>
    public static ClientOptions Bind(IConfiguration configuration)
    {
        ClientOptionsBinder binder = new();
        ClientOptions options = new();
        IConfigurationSection? section = configuration as IConfigurationSection;
        if (section is { Value.Length: > 0 })
            options = options with { Endpoints = binder.ParseEndpoints(section) };
        foreach (IConfigurationSection setting in configuration.GetChildren())
            options = binder.Apply(options, setting);

        if (binder._problems.Count == 0)
            binder._problems.AddRange(options.FindProblems().Select(problem => $"{section?.Path ?? "the configuration"}: {problem}"));
        if (binder._problems.Count > 0)
            throw new OptionsValidationException(section?.Path ?? Options.DefaultName, typeof(ClientOptions), binder._problems);
        return options;
    }

    private ClientOptions Apply(ClientOptions options, IConfigurationSection setting) => setting.Key.ToUpperInvariant() switch
    {
        "ENDPOINTS" => options with { Endpoints = ReadEndpoints(setting) },
        "TOKEN" => options with { Token = ReadText(setting) },
        "CERTIFICATES" => options with { Certificates = ReadCertificates(setting) },
        "TIMEOUT" => options with { Timeout = ReadDuration(setting) },
        "CONNECTTIMEOUT" => options with { ConnectTimeout = ReadDuration(setting) },
        "MAXRECEIVEBYTES" => options with { MaxReceiveBytes = Read<int>(setting, "a whole number") },
        "FORWARDREADS" => options with { ForwardReads = Read<bool>(setting, "true or false") },
        "WRITEMESSAGE" => options with { WriteMessage = ReadText(setting) },
        "APPLICATION" => options with { Application = ReadText(setting) },
        _ => Refuse(setting, $"there is no such option; there are {KnownNames}", options),
    };

    /// <summary>A comma-separated text replaces an array, so that an environment variable can override a file.</summary>
    private List<Endpoint> ReadEndpoints(IConfigurationSection setting) =>
        setting is { Value.Length: > 0 } ? ParseEndpoints(setting) : [.. setting.GetChildren().SelectMany(ParseEndpoints)];

    private List<Endpoint> ParseEndpoints(IConfigurationSection setting)
    {
        if (setting.Value is not { } text)
            return Refuse<List<Endpoint>>(setting, "must be a text, such as 127.0.0.1:8443", []);
        try
        {
            return [.. ClientOptions.Of(text).Endpoints];
        }
        catch (FormatException e)
        {
            // A connection string of another system can have a password.
            bool mayHaveSecret = text.Contains('=', StringComparison.Ordinal);
            return Refuse<List<Endpoint>>(setting, mayHaveSecret ? "must be a list of HOST:PORT, and nothing else" : e.Message, []);
        }
    }

    private CertificateFiles? ReadCertificates(IConfigurationSection section)
    {
        const string Expected = "the options for certificates are Certificate, Key and Authorities, and each is the path of a file";
        if (section is { Value.Length: > 0 })
            return Refuse<CertificateFiles?>(section, Expected, null);
        CertificateFiles files = new();
        foreach (IConfigurationSection setting in section.GetChildren())
        {
            files = setting.Key.ToUpperInvariant() switch
            {
                _ when setting.Value?.Contains("-----BEGIN", StringComparison.Ordinal) == true => Refuse(setting, Expected, files),
                "CERTIFICATE" => files with { Certificate = ReadText(setting) },
                "KEY" => files with { Key = ReadText(setting) },
                "AUTHORITIES" => files with { Authorities = ReadText(setting) },
                _ => Refuse(setting, Expected, files),
            };
        }

        return files == new CertificateFiles() ? null : files;
    }

    private string ReadText(IConfigurationSection setting) =>
        setting.GetChildren().Any() ? Refuse(setting, "must be a text, not a section", "") : setting.Value ?? "";

    private TimeSpan ReadDuration(IConfigurationSection setting)
    {
        string text = ReadText(setting);
        if (text.Count(':') == 2 && TimeSpan.TryParse(text, CultureInfo.InvariantCulture, out TimeSpan duration))
            return duration;
        if (DurationText.TryParse(text, out duration, out _))
            return duration;
        return Refuse(setting, "must be a duration, such as 5s or 00:00:05", duration);
    }

    private T Read<T>(IConfigurationSection setting, string expected)
        where T : struct, IParsable<T> =>
        T.TryParse(setting.Value, CultureInfo.InvariantCulture, out T value) ? value : Refuse(setting, $"must be {expected}", value);

    private T Refuse<T>(IConfigurationSection setting, string problem, T fallback)
    {
        _problems.Add($"{setting.Path}: {problem}");
        return fallback;
    }
}
